"""A program that uses what the package `majorityd` added for version 1.1, with the same types.

    python client.py HOST:PORT

`clients/python/test` runs it, and checks its types. The programs for earlier versions have the rest.
"""

from __future__ import annotations

import sys

import majorityd


def main() -> None:
    with majorityd.connect(sys.argv[1]) as client:
        queue = client.queue("sized")
        queue.put(bytes(10_000))
        size: int | None = queue.counts().estimated_bytes
        assert size is not None and size >= 10_000


main()
