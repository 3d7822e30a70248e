"""Makes a server seem far away. `servers.Relay` runs this file: relay.py HOST:PORT SECONDS

It listens on a free port of 127.0.0.1, and prints the address. Requests go on at once, and replies after the delay.
"""

import asyncio
import contextlib
import sys
import time
from asyncio import StreamReader, StreamWriter


async def forward(source: StreamReader, sink: StreamWriter, delay: float) -> None:
    """Copies bytes until the source ends. Reading goes on during the delay, so delays don't add up."""
    under_way: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def read() -> None:
        with contextlib.suppress(OSError):
            while data := await source.read(1 << 20):
                under_way.put_nowait((time.monotonic() + delay, data))
        under_way.put_nowait((0, b""))

    async def write() -> None:
        with contextlib.closing(sink), contextlib.suppress(OSError):
            while True:
                due, data = await under_way.get()
                if not data:
                    return
                await asyncio.sleep(due - time.monotonic())
                sink.write(data)
                await sink.drain()

    await asyncio.gather(read(), write())


async def serve(target: str, delay: float) -> None:
    host, _, port = target.rpartition(":")

    async def relay(requests: StreamReader, to_client: StreamWriter) -> None:
        with contextlib.closing(to_client), contextlib.suppress(OSError):
            replies, to_server = await asyncio.open_connection(host, int(port))
            await asyncio.gather(forward(requests, to_server, 0), forward(replies, to_client, delay))

    server = await asyncio.start_server(relay, "127.0.0.1", 0)
    print(f"listening at 127.0.0.1:{server.sockets[0].getsockname()[1]}", flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1], float(sys.argv[2])))
