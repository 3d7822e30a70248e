"""One step after many others: squares numbers in parallel, and then publishes their sum once.

Start it with `majorityd queue put batches '[1, 2, 3]'`. Never use the id of a batch again.
"""

import majorityd

client = majorityd.connect()


@client.worker("batches")
def split(item: majorityd.Item) -> None:
    parts = [majorityd.NewItem(number, id=f"{item.id}/{n}") for n, number in enumerate(item.json())]
    client.queue("parts").put_many(parts)
    item.then.put("join", len(parts), id=item.id)


@client.worker("parts", concurrency=4)
def square(item: majorityd.Item) -> None:
    # No counter: if `split` is repeated, a part may run twice. The key must outlast the wait for a redrive.
    item.then.set(f"parts/{item.id}", item.json() ** 2, ttl=7 * 86_400)


@client.worker("join")
def join(item: majorityd.Item) -> None:
    results = [int(entry.value or 0) for entry in client.kv.list(f"parts/{item.id}/")]
    if len(results) < item.json():
        raise majorityd.Retry(min(item.attempt, 60), f"{len(results)} of {item.text} parts")
    item.then.put("publish", sum(results))


if __name__ == "__main__":
    # That is about an hour. Then a batch with a dead part is dead, too.
    client.queue("join").configure(max_attempts=90)
    client.run()
