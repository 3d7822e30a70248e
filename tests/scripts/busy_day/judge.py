"""Judges the journal. All clients append to it, so its order is the order in time. Its lines are:

started PID                  the service of a pod has started
sum N                        an increment has returned N
put QUEUE ID                 an item was put. Its id is GROUP.PRODUCER.NUMBER
begin NAME TOKEN [ID]        work has begun under a lock, or on an item
end NAME TOKEN [ID]          that work has ended, with its lease
error TEXT                   a call has failed
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator

# How many clients may work at a time.
LIMITS = {"lock": 1, "leader": 1, "semaphore": 4, "ordered": 6}
QUEUES = {"ordered": {"maxInFlight": LIMITS["ordered"]}, "rated": {"rateLimit": 5}}


class Day:
    def __init__(self, journal: str) -> None:
        self.lines = [words for line in journal.splitlines() if (words := line.split())]

    def find(self, *start: str) -> list[list[str]]:
        """The other words of the lines that start with these."""
        return [words[len(start) :] for words in self.lines if tuple(words[: len(start)]) == start]

    def stalls(self) -> Iterator[str]:
        """Each name must be used throughout the day. A leader stays until its own restart."""
        starts = [index for index, words in enumerate(self.lines) if words[0] == "started"]
        # After a long join, restarts follow each other at once. So this looks only at every fourth.
        restarts = starts[len(starts) // 2 :: 4]
        for first, last in itertools.pairwise([*restarts, len(self.lines)]):
            used = {words[1] if words[0] == "end" else words[0] for words in self.lines[first:last]}
            for name in {"sum", *LIMITS, *QUEUES} - {"leader", *used}:
                yield f"{name} was not used after restart {4 * restarts.index(first) + 1}"
        if not any(words[:2] == ["end", "leader"] for words in self.lines[restarts[-1] :]):
            yield "there was no leader at the end"

    def errors(self) -> Iterator[str]:
        return (" ".join(words) for words in self.find("error"))

    def wrong_sums(self, total: int) -> Iterator[str]:
        sums = sorted(int(number) for [number] in self.find("sum"))
        if sums != list(range(1, total + 1)):
            yield f"{len(sums)} increments have returned {len(set(sums))} different sums, and the counter is {total}"

    def wrong_leases(self) -> Iterator[str]:
        at_work: defaultdict[str, list[list[str]]] = defaultdict(list)
        ended = {tuple(words) for words in self.find("end")}
        for event, name, *lease in self.lines:
            if event == "begin" and (name, *lease) not in ended:
                yield f"work on {name} was cut short: {lease}"
            elif event == "begin":
                at_work[name].append(lease)
                groups = [item.split(".")[0] for _, item in at_work[name]] if name == "ordered" else []
                if (name in LIMITS and len(at_work[name]) > LIMITS[name]) or len(set(groups)) < len(groups):
                    yield f"too many work on {name}: {at_work[name]}"
            elif event == "end":
                at_work[name].remove(lease)
        for name in "lock", "leader":
            tokens = [int(token) for [token] in self.find("begin", name)]
            yield from (f"{name} had token {b} after {a}" for a, b in itertools.pairwise(tokens) if b <= a)

    def wrong_jobs(self, queue: str, stored: Counter[str]) -> Iterator[str]:
        put = Counter(item for [item] in self.find("put", queue))
        begun = Counter(item for _, item in self.find("begin", queue))
        if stored != {"done": put.total()}:
            yield f"{put.total()} items were put into {queue}, which has {dict(stored)}"
        for item in (put - begun) + (begun - put):
            yield f"item {item} of {queue} was put {put[item]} times, and begun {begun[item]} times"

    def wrong_order(self) -> Iterator[str]:
        last: dict[str, int] = {}
        for _, item in self.find("begin", "ordered"):
            producer, _, number = item.rpartition(".")
            if int(number) < last.get(producer, 0):
                yield f"item {item} came after number {last[producer]}"
            last[producer] = int(number)
