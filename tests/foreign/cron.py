#!/usr/bin/env python3
"""Generates cron expressions, and asks cronsim for their occurrences. `cronsim_tests.rs` of the engine runs this.

Reads zones as JSON from stdin: [name, offset, [[time, offset], ...]], in seconds. Prints cases as JSON:
[expression, zone, start, [occurrence, ...]], in milliseconds. CRON_SEED and CRON_ROUNDS select other and more cases.
"""

import io
import itertools
import json
import os
import random
import struct
import sys
from collections import Counter
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests/harness/python"))
from harness import tools

tools.use("cronsim==2.9")
from cronsim import CronSim, CronSimError

MONTHS = ["jan", "FEB", "Mar", "apr", "MAY", "Jun", "jul", "AUG", "Sep", "oct", "NOV", "Dec"]
WEEKDAYS = ["sun", "MON", "Tue", "wed", "THU", "Fri", "sat"]
# The lowest value, the highest, and the names.
FIELDS = [(0, 59, []), (0, 23, []), (1, 31, []), (1, 12, MONTHS), (0, 7, WEEKDAYS)]
# Cases start from 2027 to 2031. The rules of the zones are known until 2038.
FIRST, LAST, END = 1_798_761_600, 1_956_528_000, 2_145_916_800
HOUR = 3600
OCCURRENCES = 6
# Zones with the same changes share this many cases. Each zone gets at least one.
CASES = 50
ROUNDS = int(os.environ.get("CRON_ROUNDS", 1))

rng = random.Random(int(os.environ.get("CRON_SEED", 1)))


def zone_of(offset, changes):
    """A zone with these rules, by way of version 1 of the format in RFC 8536."""
    changes = [(0, offset), *changes]
    offsets = list(dict.fromkeys(offset for _, offset in changes))
    header = b"TZif" + bytes(16) + struct.pack(">6l", 0, 0, 0, len(changes), len(offsets), 2)
    times = b"".join(struct.pack(">l", time) for time, _ in changes)
    kinds = bytes(offsets.index(offset) for _, offset in changes)
    records = b"".join(struct.pack(">lBB", offset, 0, 0) for offset in offsets)
    return ZoneInfo.from_file(io.BytesIO(header + times + kinds + records + b"X\0"))


def field(low, high, names, near):
    """A field of a crontab. Many of its entries match the value `near`."""

    def text(value):
        return names[value - low] if value - low < len(names) and rng.random() < 0.3 else str(value)

    def entry():
        value = near if rng.random() < 0.7 else rng.randint(low, high)
        span = f"{text(rng.randint(low, value))}-{text(rng.randint(value, high))}"
        step = rng.choice([1, 2, 3, rng.randint(1, high), rng.randint(1, 2 * high)])
        return rng.choice([text(value), text(value), span, f"{span}/{step}", f"*/{step}", "*"])

    return ",".join(entry() for _ in range(rng.choice([1, 1, 1, 2, 3])))


def expression_near(local):
    values = [local.minute, local.hour, local.day, local.month, local.isoweekday() % 7]
    stars = [0, 0, 0.4, 0.7, 0.4]
    parts = zip(FIELDS, values, stars, strict=True)
    return " ".join("*" if rng.random() < star else field(*form, near) for form, near, star in parts)


def whenever_the_clock_matches(expression, zone, start):
    """Lets cronsim find the local times, and returns each moment at which the clocks of the zone show one."""
    earlier = datetime.fromtimestamp(start - 2 * HOUR, zone).replace(tzinfo=None)
    times = set()
    for local in itertools.islice(CronSim(expression, earlier), 200):
        both = (int(local.replace(tzinfo=zone, fold=fold).timestamp()) for fold in (0, 1))
        times.update(time for time in both if datetime.fromtimestamp(time, zone).replace(tzinfo=None) == local)
    return sorted(times)


def occurrences(expression, zone, start, has_plain_changes):
    if has_plain_changes or not any(text.startswith("*") for text in expression.split()[:2]):
        times = (int(time.timestamp()) for time in CronSim(expression, datetime.fromtimestamp(start, zone)))
    else:
        # Debian's cron checks each minute. cronsim moves by whole hours, and so jumps over matching minutes on Lord
        # Howe Island (a change by 30 minutes) and the Chatham Islands (a change at 2:45). Where the clocks leave
        # out midnight, as in Chile, it runs the minutes of that hour, which Debian does only for fixed times.
        times = whenever_the_clock_matches(expression, zone, start)
    # From a start in a repeated hour, cronsim also returns fixed times of the first pass, which are over.
    times = (time for time in times if time > start)
    return list(itertools.islice(itertools.takewhile(lambda time: time < END, times), OCCURRENCES))


def cases(name, offset, changes, sharing):
    zone = zone_of(offset, changes)
    near = [(time, before) for (_, before), (time, _) in itertools.pairwise([(0, offset), *changes])]
    near = [change for change in near if FIRST < change[0] < LAST]
    is_plain = all(
        (time + before) % HOUR == 0 == (before - offset) % HOUR and (time + before) % (24 * HOUR) != 0
        for time, before in near
    )
    for number in range(1, ROUNDS * max(1, CASES // sharing if near else 1) + 1):
        time, before = rng.choice(near) if near and number % 8 else (rng.randint(FIRST, LAST), offset)
        # By the earlier offset, so that the local time may be one that the change leaves out.
        local = datetime.fromtimestamp(time + rng.randint(-HOUR, HOUR), zone_of(before, []))
        expression, start = expression_near(local), time + rng.randint(-2 * HOUR, HOUR)
        try:
            expected = occurrences(expression, zone, start, is_plain)
        except CronSimError:
            continue  # Its months have no such day.
        if expected:
            yield expression, name, 1000 * start, [1000 * time for time in expected]


zones = sorted(json.load(sys.stdin))
sharing = Counter(str(rules) for _, *rules in zones)
json.dump([case for name, *rules in zones for case in cases(name, *rules, sharing[str(rules)])], sys.stdout)
