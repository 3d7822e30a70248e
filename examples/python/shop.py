"""A shop's back office: payments, thumbnails and a nightly report. Run it on any number of hosts.

The web server imports this, and calls `checkout` and `upload`. test_shop.py tests it.
"""

import majorityd

client = majorityd.connect()


def checkout(order: str, customer: str, card: str, cents: int) -> None:
    # With the id, a double click is one order. With the group, a customer's orders are charged in turn.
    client.queue("payments").put({"card": card, "cents": cents}, id=order, group=customer)


def upload(photo: str) -> None:
    client.queue("thumbnails").put_many({"photo": photo, "width": width} for width in (100, 400, 1600))


@client.worker("payments", concurrency=8, timeout=30)
def pay(item: majorityd.Item) -> None:
    order = item.json()
    # Any other exception brings the item back later. So the bank gets its id, and charges only once.
    if not charge(order["card"], order["cents"], idempotency_key=item.id):
        raise majorityd.Fail("card declined")
    item.then.increment(f"sales/{item.group}", order["cents"])
    item.then.put("mail", {"to": item.group, "text": f"Thank you for {item.id}"})
    item.then.put("mail", {"to": item.group, "text": "How did you like it?"}, delay=14 * 86_400)


@client.worker("thumbnails", concurrency=2, timeout=120)
def thumbnail(item: majorityd.Item) -> None:
    print("scaling {photo} to {width}".format_map(item.json()))


@client.worker("mail")
def mail(item: majorityd.Item) -> None:
    print("to {to}: {text}".format_map(item.json()))


@client.worker("reports")
def report(item: majorityd.Item) -> None:
    cents = 0
    for entry in client.kv.list("sales/"):
        if item.stopping.is_set():
            raise majorityd.Retry(0, "deploy", without_attempt=True)
        cents += int(entry.value or 0)
    item.then.put("mail", {"to": "owner", "text": f"Sales so far: {cents / 100:.2f}"})


def charge(card: str, cents: int, idempotency_key: str) -> bool:
    """Call your payment provider here."""
    return card != "expired"


def set_up() -> None:
    client.queue("payments").configure(max_attempts=5, done_retention=86_400)
    client.schedules.put("nightly", queue="reports", cron="0 3 * * *", zone="Europe/Berlin")


if __name__ == "__main__":
    set_up()
    client.run()
