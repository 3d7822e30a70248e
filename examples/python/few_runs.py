"""Many changes, few runs: a page is indexed once for all changes within a window, and always after its last one."""

import time

import majorityd

# In seconds. The second is the largest difference between the clocks of programs that call `save`.
WINDOW, CLOCKS_DIFFER = 2, 1

client = majorityd.connect()


def save(page: str, text: str) -> None:
    """After an error or a crash, call it again."""
    client.kv.set(f"pages/{page}", text)
    # A slot's item runs after that slot has ended. So a change during a run falls into a later slot.
    slot = int(time.time() / WINDOW)
    client.queue("index").put(page, id=f"{page}/{slot}", group=page, delay=WINDOW + CLOCKS_DIFFER)


@client.worker("index", concurrency=4)
def index(item: majorityd.Item) -> None:
    text = client.kv.get(f"pages/{item.text}") or b""
    item.then.set(f"words/{item.text}", len(text.split()))


if __name__ == "__main__":
    client.run()
