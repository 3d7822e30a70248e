"""Checks an effect as a daemon does, so that the error points at the call that has added it.

A daemon can refuse more: a TTL beyond its `keys.ttl_max`, a missing permission, or an increment of text.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

import grpc
from google.protobuf.duration_pb2 import Duration

from majorityd._lease import seconds
from majorityd._proto.queue_pb2 import Effect, NewItem
from majorityd.errors import InvalidArgument

DAY = 86_400
NAME_MAX = 512
ATTRIBUTES_MAX, ATTRIBUTES_BYTES_MAX = 16, 4_096
CONTROL = re.compile("[\x00-\x1f\x7f-\x9f\u2028\u2029]")


def check_effect(effect: Effect, place: str) -> None:
    kind = str(effect.WhichOneof("effect"))
    if kind == "put":
        _check_name(f"{place}.put.queue", effect.put.queue)
        _check_item(f"{place}.put.item", effect.put.item)
        return
    write = getattr(effect, kind)
    _check_name(f"{place}.{kind}.key", write.key)
    if kind != "delete" and write.HasField("ttl"):
        _check_time(f"{place}.{kind}.ttl", write.ttl, 1, 3_650, "INVALID_TTL")


def refused(reason: str, message: str) -> InvalidArgument:
    return InvalidArgument(message, code=grpc.StatusCode.INVALID_ARGUMENT, reason=reason)


def _check_item(place: str, item: NewItem) -> None:
    if item.HasField("id"):
        _check_name(f"{place}.id", item.id, "INVALID_ITEM_ID")
    if item.HasField("group"):
        _check_name(f"{place}.group", item.group)
    _check_time(f"{place}.delay", item.delay, 0, 366, "INVALID_DELAY")
    if item.HasField("expires_after"):
        _check_time(f"{place}.expires_after", item.expires_after, 1, 7, "INVALID_DELAY")
    _check_attributes(f"{place}.attributes", item.attributes)


def _check_name(field: str, name: str, reason: str = "INVALID_NAME") -> None:
    if not 1 <= (size := len(name.encode())) <= NAME_MAX:
        raise refused(reason, f"{field} must have 1 to {NAME_MAX} bytes, not {size}")
    if CONTROL.search(name):
        raise refused(reason, f"{field} must not have control characters, but is {name!r}")


def _check_time(field: str, time: Duration, seconds_min: int, days_max: int, reason: str) -> None:
    if not seconds_min <= seconds(time) <= days_max * DAY:
        raise refused(reason, f"{field} must be from {seconds_min} s to {days_max} days, not {seconds(time):g} s")


def _check_attributes(field: str, attributes: Mapping[str, str]) -> None:
    words = "".join(key + value for key, value in attributes.items())
    if len(attributes) > ATTRIBUTES_MAX:
        raise refused("INVALID_ATTRIBUTES", f"{field} has {len(attributes)} entries, and the limit is {ATTRIBUTES_MAX}")
    if (size := len(words.encode())) > ATTRIBUTES_BYTES_MAX:
        raise refused("TOO_LARGE", f"{field} has {size} bytes, and the limit is {ATTRIBUTES_BYTES_MAX}")
    if any(not key for key in attributes) or CONTROL.search(words):
        raise refused("INVALID_ATTRIBUTES", f"{field} must not have an empty key or control characters")
