"""What the clients with and without asyncio have in common."""

from __future__ import annotations

import copy
from collections.abc import Awaitable, Coroutine, Mapping
from typing import Any, Generic, TypeVar

from majorityd._arguments import number, text
from majorityd._daemons import Daemons
from majorityd._endpoints import Endpoint, Pem, Security, Token, default_endpoints
from majorityd._functions import redefines
from majorityd._hold import Hold, LockOptions

AnyLock = TypeVar("AnyLock", bound=Hold[Any])
Self = TypeVar("Self")


class BaseClient(Generic[AnyLock]):
    """A client of one cluster. Connections are opened when they are first used."""

    _lock: type[AnyLock]

    def __init__(
        self,
        *endpoints: str,
        ca: Pem | None = None,
        cert: Pem | None = None,
        key: Pem | None = None,
        server_name: str | None = None,
        token: Token | None = None,
        allow_plaintext_token: bool = False,
        timeout: float = 10,
        session: bool = False,
    ) -> None:
        """Connects to one or several daemons: HOST:PORT, https://HOST:PORT or unix:///PATH.

        By default, those in the variable MAJORITYD_ENDPOINT. `timeout` is for each call, with its retries.
        `ca`, `cert` and `key` are PEM files, which may be renewed while the client runs, or PEM text as bytes.
        By default, the CA certificates of grpcio are
        trusted. `server_name` is the name in the daemons' certificates, if it differs from the host. `token` may be a
        function that returns the current one. With `session`, calls for locks and queues share one stream, which needs
        less processor time. It is for clients that make thousands of calls per second.
        """
        given = endpoints or default_endpoints()
        parsed = [Endpoint.parse(url) for urls in given for url in text("endpoints", urls).split(",")]
        security = Security(ca, cert, key, server_name, token, allow_plaintext_token, self._run_token)
        security.check(parsed)
        self._daemons = Daemons(parsed, security, number("timeout", timeout), session)
        self._workers: list[Any] = []

    @staticmethod
    def _run_token(coroutine: Coroutine[Any, Any, object]) -> Awaitable[object]:
        """Runs the token function."""
        return coroutine

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._daemons}>"

    def __getstate__(self) -> dict[str, Any]:
        """A copy has connections of its own, and no workers."""
        return vars(self) | {"_daemons": copy.copy(self._daemons), "_workers": []}

    def __enter__(self: Self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections, without waiting. So does the end of a `with` block on the client.

        Later calls, running workers and watches, and waits for a lock or for items raise RuntimeError.
        Calls that a daemon has already got may go on. Release your locks and items first: their work may still run,
        so this does not release them. They are no longer extended, and expire.
        """
        self._daemons.close()

    def stop(self) -> None:
        """Stops all workers of this client, as `Worker.stop` does."""
        for worker in self._workers:
            worker.stop()

    def _add_worker(self, worker: Any) -> None:
        """A function that is defined again, as in an edited cell of a notebook, replaces its earlier worker."""
        self._workers[:] = [
            other
            for other in self._workers
            if other._work._queue != worker._work._queue or not redefines(worker._function, other._function)
        ]
        self._workers.append(worker)

    def lock(
        self,
        *names: str,
        ttl: float | None = None,
        wait: float = 0,
        limit: int | None = None,
        shared: bool = False,
        min_hold: float = 0,
        lost_delay: float = 0,
        attributes: Mapping[str, str] | None = None,
    ) -> AnyLock:
        """A lock for a `with` block or `acquire`, or several locks: all of them or none. All times are in seconds.

        ttl: how long others wait if this process dies, by default 30. It does not limit the block.
        wait: how long to wait for the lock, before NotAcquired is raised. `math.inf` waits forever.
        limit: up to this many clients hold the lock at the same time. All of them have to use the same limit.
        shared: hold the lock together with all others that share it.
        min_hold: keep others out until this much time has passed, even if the block ends earlier.
        lost_delay: keep others out for this long if the lock is lost.
        attributes: shown by `holders`, and to operators by `majorityd lock get`.
        """
        options = LockOptions(names, ttl, wait, limit, shared, min_hold, lost_delay, attributes)
        return self._lock(self._daemons, options)

    def semaphore(self, name: str, limit: int, *, ttl: float | None = None, wait: float = 0) -> AnyLock:
        """A lock that up to `limit` clients hold at the same time."""
        return self.lock(name, ttl=ttl, wait=wait, limit=limit)
