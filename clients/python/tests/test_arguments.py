"""What callers pass. An error names the argument."""

from __future__ import annotations

import asyncio
import decimal
import inspect
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any

import pytest

import majorityd
from majorityd import aio

# A wrong value for each type of the signatures. The other arguments are flags and functions.
WRONG = {"str": 42, "float": "30", "int": "3", "Mapping[str, str]": {"a": 1}, "Value": object()}
# Right values for arguments without a default.
NEEDED = {
    "name": "a",
    "queue": "a",
    "key": "a",
    "id": "a",
    "data": "a",
    "value": "a",
    "limit": 1,
    "ttl": 1,
    "change": str,
}


def wrong_arguments() -> Iterator[Any]:
    for module in (majorityd, aio):
        for owner in (module.Client, module.Kv, module.Queue):
            for name, method in inspect.getmembers(owner, inspect.isfunction):
                for argument in inspect.signature(method).parameters.values():
                    kind = str(argument.annotation).removesuffix(" | None")
                    if kind in WRONG and not name.startswith("_"):
                        id = f"{module.__name__}.{owner.__name__}.{name}-{argument.name}"
                        yield pytest.param(module, owner, method, argument, WRONG[kind], id=id)


@pytest.mark.parametrize(("module", "owner", "method", "argument", "wrong"), list(wrong_arguments()))
def test_error_names_the_argument(
    module: Any, owner: type, method: Callable[..., Any], argument: inspect.Parameter, wrong: Any
) -> None:
    # Nothing is sent, so no daemon is needed.
    client = module.connect("127.0.0.1:1", timeout=0)
    target = next(target for target in (client, client.kv, client.queue("a")) if isinstance(target, owner))
    others = inspect.signature(method).parameters.values()
    named = {
        other.name: NEEDED[other.name] for other in others if other.default is other.empty and other.name in NEEDED
    }
    names = ["a"] if method.__name__ == "lock" or (method.__name__, argument.name) == ("watch", "timeout") else []
    if argument.kind is argument.VAR_POSITIONAL:
        names = [wrong]
    else:
        named[argument.name] = wrong

    async def finish(result: Any) -> None:
        if isinstance(result, AsyncIterator):
            await anext(result)
        elif isinstance(result, Awaitable):
            await result

    with pytest.raises(TypeError, match=rf"^{argument.name.removesuffix('s')}.* must be "):
        result = method(target, *names, **named)
        if method.__name__ == "worker":
            result(lambda item: None)
        elif isinstance(result, Iterator):
            next(result)
        asyncio.run(finish(result))


@pytest.mark.parametrize("endpoints", [7480, None, ["localhost:7480"]])
def test_endpoints_are_text(endpoints: Any) -> None:
    with pytest.raises(TypeError, match="endpoints must be a str"):
        majorityd.connect(endpoints)


def test_every_item_is_checked_before_the_first_is_put(client: majorityd.Client) -> None:
    queue = client.queue("checked")
    wrong: Any = [*map(str, range(1_500)), None]
    with pytest.raises(TypeError, match=r"items\[1500\].data must be bytes, text or a number, not NoneType"):
        queue.put_many(wrong)
    with pytest.raises(majorityd.NotFound):
        queue.counts()


def test_times_are_finite(client: majorityd.Client) -> None:
    for time in (math.inf, math.nan, 1e300):
        with pytest.raises(ValueError, match="delay must be a finite number"):
            client.queue("finite").put("x", delay=time)


def test_fence_is_a_held_lock(client: majorityd.Client) -> None:
    token: Any = 7
    for fence in (token, client.lock("not held")):
        with pytest.raises(TypeError, match="fence must be a lock that was acquired"):
            client.kv.set("fenced", 1, fence=fence)


@pytest.mark.parametrize(
    ("value", "stored"),
    [
        (bytearray(b"a\xff"), b"a\xff"),
        (memoryview(b"abcd")[::2], b"ac"),
        ("ü", "ü".encode()),
        (7, b"7"),
        (1.5, b"1.5"),
        (decimal.Decimal("0.10"), b"0.10"),
        (True, b"True"),
    ],
)
def test_bytes_text_and_numbers_are_stored(value: Any, stored: bytes, client: majorityd.Client) -> None:
    client.kv.set("value", value)
    assert client.kv.get("value") == stored
    assert client.kv.update("value", lambda _: value) == stored
    queue = client.queue("value")
    assert queue.item(queue.put(value)).data == stored


@pytest.mark.parametrize("value", [None, {"a": 1}, ["a"], object()])
def test_other_values_are_refused(value: Any, client: majorityd.Client) -> None:
    with pytest.raises(TypeError, match="the result of change must be bytes, text or a number"):
        client.kv.update("refused", lambda _: value)
    assert client.kv.get("refused") is None
