"""Which functions a worker can call.

Calling an async function or a generator function runs nothing yet. An item must not be acked for that.
"""

from __future__ import annotations

import functools
import inspect
import sys
from collections.abc import Callable
from typing import Any, SupportsIndex


class NotRunError(TypeError):
    """The function has returned something that still has to run, or it has no thread. The worker can't go on."""


class WrappedError(Exception):
    """The function has raised the cause of this exception."""


def check(function: Callable[..., Any], *, is_async: bool) -> None:
    """Refuses a function that this kind of worker can't run."""
    if not callable(function):
        raise TypeError(f"a worker needs a function, not {type(function).__name__}")
    while isinstance(function, functools.partial):
        function = function.func
    for called in (function, getattr(function, "__call__", None)):  # noqa: B004
        if inspect.isgeneratorfunction(called) or inspect.isasyncgenfunction(called):
            raise TypeError(f"{_name(function)} is a generator function, so calling it runs nothing: remove `yield`")
        if inspect.iscoroutinefunction(called) and not is_async:
            raise TypeError(f"{_name(function)} is an async function: use the worker of majorityd.aio")


def check_result(function: Callable[..., Any], result: object, *, is_async: bool) -> None:
    """Notices what `check` can't see, such as a lambda that calls a generator function."""
    if inspect.isgenerator(result) or inspect.isasyncgen(result) or (inspect.iscoroutine(result) and not is_async):
        if not inspect.isasyncgen(result):
            result.close()
        kind = type(result).__name__.replace("_", " ")
        raise NotRunError(f"{_name(function)} has returned a {kind}, which this worker does not run")


def wrap(worker: object, function: Callable[..., Any]) -> None:
    """Gives a worker the name, the documentation and the attributes of its function, but keeps its own methods."""
    functools.update_wrapper(worker, function, updated=())  # type: ignore[arg-type]
    for name, value in getattr(function, "__dict__", {}).items():
        if not hasattr(worker, name):
            setattr(worker, name, value)


def redefines(new: Callable[..., Any], old: Callable[..., Any]) -> bool:
    """Whether a function replaces another one. Those of a factory don't, nor do two with one name in one file."""
    one, other = (getattr(inspect.unwrap(function), "__code__", None) for function in (new, old))
    if one is None or other is None or one is other or "<" in _name(new):
        return False
    is_same_file = one.co_filename == other.co_filename and one.co_firstlineno != other.co_firstlineno
    return (new.__module__, _name(new)) == (old.__module__, _name(old)) and not is_same_file


def reduced(worker: Any, protocol: SupportsIndex) -> Any:
    """For `pickle`, which takes a worker by its name if that has replaced its function in a module."""
    name = getattr(worker, "__qualname__", "")
    is_global = getattr(sys.modules.get(worker.__module__), name, None) is worker
    return name if is_global else object.__reduce_ex__(worker, protocol)


def _name(function: Callable[..., Any]) -> str:
    return getattr(function, "__qualname__", None) or repr(function)
