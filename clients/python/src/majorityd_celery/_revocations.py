"""Makes revocations last.

Workers forget a revoked id after three hours, or when all of them stop. A task with an ETA may wait in its queue for
longer. So each revoked id also gets a key, which a worker reads when such a task arrives.
"""

from __future__ import annotations

from collections.abc import Iterable

from majorityd_celery._daemons import BATCH_MAX, Caller, Json, duration
from majorityd_celery._messages import is_task, name_part
from majorityd_celery._settings import Settings


def record(caller: Caller, command: Json) -> None:
    """Does nothing for other commands."""
    if command.get("method") not in ("revoke", "terminate"):
        return
    settings, given = caller.daemons.settings, command.get("arguments", {}).get("task_id") or []
    keys = sorted({_key(settings, id) for id in (given if isinstance(given, list | tuple | set) else [given])})
    items = [{"key": key, "text": "", "ttl": duration(settings.revoke_ttl)} for key in keys]
    for first in range(0, len(items), BATCH_MAX):
        caller.call("KvService/BatchSet", {"items": items[first : first + BATCH_MAX]})


def look_up(caller: Caller, messages: Iterable[Json]) -> set[str]:
    """Returns the ids of the revoked ones among the tasks with an ETA."""
    ids = [str(it["headers"].get("id")) for it in messages if is_task(it) and it["headers"].get("eta")]
    if not ids:
        return set()
    answer = caller.call("KvService/BatchGet", {"keys": [_key(caller.daemons.settings, id) for id in ids]})
    return {id for id, entry in zip(ids, answer["entries"], strict=True) if "keyValue" in entry}


def _key(settings: Settings, id: object) -> str:
    return settings.key_name("revoked", name_part(id))
