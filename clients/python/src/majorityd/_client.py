"""What the clients with and without asyncio have in common."""

from __future__ import annotations

import contextlib
import copy
import weakref
from collections.abc import Awaitable, Coroutine, Iterator, Mapping
from typing import Any, Generic, TypeVar

from _majorityd_shared.endpoints import Endpoint
from majorityd._arguments import number, text
from majorityd._daemons import Daemons
from majorityd._endpoints import Pem, Security, Token
from majorityd._environment import default_endpoints, with_credentials
from majorityd._functions import redefines
from majorityd._hold import Hold, LockOptions
from majorityd._work import all_works

AnyLock = TypeVar("AnyLock", bound=Hold[Any])
Self = TypeVar("Self")

# Not the clients, because their queues and workers may outlive them.
_without_endpoints: weakref.WeakSet[Daemons] = weakref.WeakSet()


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

        By default, those in the variable MAJORITYD_ENDPOINT. Unless credentials are passed, they then come from the
        variables of the commands: MAJORITYD_TOKEN or MAJORITYD_TOKEN_FILE, and MAJORITYD_TLS_CA, _CERT and _KEY.

        ca, cert, key: PEM files, which may be renewed while the client runs, or PEM text as bytes. By default, the CA
            certificates of grpcio are trusted.
        server_name: the name in the daemons' certificates, if it differs from the host.
        token: may be a function that returns the current one.
        timeout: for each call, with its retries.
        session: calls for locks and queues share one stream, which needs less processor time. It is for clients that
            make thousands of calls per second.
        """
        given = endpoints or default_endpoints()
        parsed = [Endpoint.parse(url) for urls in given for url in text("endpoints", urls).split(",")]
        security = Security(ca, cert, key, server_name, token, allow_plaintext_token, self._run_token)
        security.check(parsed)
        if not endpoints and (ca, cert, key, token) == (None, None, None, None):
            security = with_credentials(security, parsed)
        self._daemons = Daemons(parsed, security, number("timeout", timeout), session)
        self._workers: list[Any] = []
        if not endpoints:
            _without_endpoints.add(self._daemons)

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
        """Stops the running workers of this client, or all if none runs yet, as `Worker.stop` does."""
        # The others would end at once in their next run.
        for worker in [it for it in self._workers if it._work.loop] or self._workers:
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


@contextlib.contextmanager
def redirected(endpoint: str) -> Iterator[None]:
    """Points all clients that were given no endpoints at the daemon of a test."""
    own = {daemons: daemons.point_at([Endpoint.parse(endpoint)], Security()) for daemons in list(_without_endpoints)}
    try:
        yield
    finally:
        # A worker that the test has left running must not go on with real data, so its client keeps the dead daemon.
        running = [(work, at) for work in list(all_works) if work._daemons in own and (at := work.loop)]
        for work, loop in running:
            own.pop(work._daemons, None)
            if not loop.is_closed():
                loop.call_soon_threadsafe(work.stop)
        for daemons, target in own.items():
            daemons.point_at(*target)
