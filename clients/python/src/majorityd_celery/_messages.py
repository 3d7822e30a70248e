"""The stored form of a message. Items and keys outlive this version, so every later one has to read it.

A message is JSON in kombu's usual envelope, with a version:

    {"version": 1, "body": "<base64>", "content-type": …, "content-encoding": …, "headers": {…}, "properties": {…}}

The item of a task also has the attributes `task` and `task_id`, for people.
"""

from __future__ import annotations

import base64
import hashlib
import re
from datetime import datetime, timezone
from typing import Any

from celery.utils.time import maybe_iso8601
from kombu.utils.json import dumps, loads

from majorityd_celery._daemons import Json, duration

VERSION = 1
#: The property that has the id of the item while a message is published. It is not stored: a program that publishes a
#: received message again must get a new item.
ITEM_ID = "majorityd_item_id"

DAY = 86_400
DELAY_MAX, EXPIRY_MAX = 366 * DAY, 7 * DAY
PRIORITY_MAX = 2**31 - 1


def encode(message: Json) -> str:
    body = message["body"]
    data = body.encode() if isinstance(body, str) else body
    properties = {name: value for name, value in message["properties"].items() if name != ITEM_ID}
    stored = {**message, "body": base64.b64encode(data).decode(), "properties": properties}
    return str(dumps({"version": VERSION, **stored}))


def decode(text: str | None) -> Json:
    """Raises a ValueError for anything that `encode` has not made."""
    try:
        message: Json = loads(text or "")
        version = message["version"]
    except Exception:
        raise ValueError("it is no Celery message") from None
    if version != VERSION:
        raise ValueError(f"it has the format {version!r:.20}, and this worker knows only {VERSION}")
    try:
        message["body"] = base64.b64decode(message["body"], validate=True)
        parts = message["headers"], message["properties"], message["properties"]["delivery_info"]
    except (KeyError, TypeError, ValueError):
        raise ValueError("its body, headers or properties are damaged") from None
    if not all(isinstance(part, dict) for part in parts):
        raise ValueError("its headers or properties are damaged")
    return message


def to_item(message: Json, highest_first: bool, lifetime: float | None = None) -> Json:
    """`lifetime` is how long the queue keeps a message that is no task."""
    headers, properties = message["headers"], message["properties"]
    priority = max(-PRIORITY_MAX, min(int(properties.get("priority") or 0), PRIORITY_MAX))
    item = {"id": properties[ITEM_ID], "text": encode(message), "priority": -priority if highest_first else priority}
    if is_task(message):
        # A task's `expires` is left to the worker, which records the task as revoked.
        item["attributes"] = {"task": _printable(headers["task"]), "task_id": _printable(headers.get("id"))}
        if delay := _time_until(headers.get("eta")):
            item["delay"] = duration(min(delay, DELAY_MAX))
        return item
    if "expiration" in properties:
        lifetime = int(properties["expiration"]) / 1000
    if lifetime is not None and lifetime <= EXPIRY_MAX:
        item["expiresAfter"] = duration(max(lifetime, 1))
    return item


def is_task(message: Json) -> bool:
    return "task" in message["headers"]


def title(message: Json) -> str:
    """For the log, in Celery's own form."""
    headers = message["headers"]
    return f"task {_printable(headers['task'])}[{_printable(headers.get('id'))}]" if is_task(message) else "a message"


def name_part(text: object) -> str:
    """Any text as a part of a key's name. Long text, or text with unusual characters, becomes its hash."""
    if re.fullmatch(r"[\w.@:-]{1,128}", str(text), re.ASCII):
        return str(text)
    return "#" + hashlib.sha256(str(text).encode(errors="backslashreplace")).hexdigest()


def _time_until(eta: Any) -> float:
    """An invalid time is left to the worker, which reports it."""
    try:
        moment: datetime = maybe_iso8601(eta)
        # For Celery, a time without a zone is in UTC.
        moment = moment if moment.tzinfo else moment.replace(tzinfo=timezone.utc)
        return max((moment - datetime.now(timezone.utc)).total_seconds(), 0)
    except (AttributeError, TypeError, ValueError, OverflowError):
        return 0


def _printable(text: object) -> str:
    return "".join(letter if letter.isprintable() else "?" for letter in str(text)[:256])
