from unittest.mock import Mock

import pytest
import shop

import majorityd.testing


@pytest.fixture
def payments(majorityd_client):
    shop.set_up()
    majorityd_client.queue("payments").configure(backoff_max=0)
    return majorityd_client.queue("payments")


def test_a_day_in_the_shop(payments, capsys):
    for order, card in ("A1", "good"), ("A1", "good"), ("A2", "expired"):
        shop.checkout(order, "ann", card, 1250)
    shop.upload("hat.jpg")
    with pytest.raises(majorityd.NotDrained, match="1 dead"):
        shop.client.run(drain=True)
    shop.client.schedules.run("nightly")
    shop.client.run(drain=True)
    printed = capsys.readouterr().out
    assert [printed.count(text) for text in ("Thank you", "scaling", "like it", "so far: 12.50")] == [1, 3, 0, 1]
    assert [(item.id, item.attempts, item.reason) for item in payments.dead()] == [("A2", 1, "card declined")]


def test_bank_is_asked_again(payments, monkeypatch):
    monkeypatch.setattr(shop, "charge", Mock(side_effect=[ConnectionError, True]))
    shop.checkout("A1", "ann", "good", 1250)
    shop.pay.run(drain=True)
    assert shop.client.kv.get("sales/ann") == b"1250"


def test_payment_without_a_daemon():
    item = majorityd.testing.item({"card": "good", "cents": 5}, group="ann")
    shop.pay(item)
    assert ("increment", "sales/ann", 5) in item.then.notes
