"""A program that uses what the packages `majorityd` and `majorityd_celery` added for version 1.2, with the same types.

    python client.py HOST:PORT

`clients/python/test` runs it, and checks its types. The programs for earlier versions have the rest.
"""

from __future__ import annotations

import json
import sys

from celery import Celery
from kombu import exceptions

import majorityd
import majorityd_celery


def use_results(client: majorityd.Client) -> None:
    queue = client.queue("results")
    queue.put("", id="none", delay=-1)
    queue.put("", id="tuple")

    @client.worker("results")
    def answer(item: majorityd.Item) -> None:
        item.then.result(None if item.id == "none" else (1, "a"))

    answer.run(drain=True)
    assert [queue.item(id).result for id in ("none", "tuple")] == [b"null", b'[1,"a"]']


def application(url: str, **options: object) -> Celery:
    app = Celery(set_as_current=False)
    app.conf.update(broker_url=url, broker_transport="majorityd_celery:Transport", broker_transport_options=options)
    return app


def use_celery(client: majorityd.Client, address: str) -> None:
    with application(f"majorityd://{address};majorityd://{address}", prefix="shop/", highest_first=True) as app:
        app.send_task("mail", priority=1)
        urgent = app.send_task("mail", priority=9)
        try:
            app.send_task("mail", queue="x" * 600)
        except majorityd_celery.Refused as error:
            reason: str = error.reason
            assert reason == "INVALID_NAME" and isinstance(error, exceptions.ChannelError)
        else:
            raise AssertionError("the name is too long")
    [item] = client.queue("shop/celery").reserve(wait=60)
    assert item.attributes == {"task": "mail", "task_id": urgent.id}
    assert json.loads(item.text)["headers"]["id"] == urgent.id
    item.ack()

    with application("majorityd://", endpoints=[address], lease_ttl=10, revoke_ttl=600) as app:
        app.control.revoke("7")
    assert client.kv.get("celery/revoked/7") == b""
    assert issubclass(majorityd_celery.Unavailable, exceptions.ConnectionError)


def main() -> None:
    with majorityd.connect(sys.argv[1]) as client:
        use_results(client)
        use_celery(client, sys.argv[1])


main()
