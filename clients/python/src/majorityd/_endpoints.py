"""Where the daemons are, and how the client authenticates itself."""

from __future__ import annotations

import collections
import functools
import inspect
import ipaddress
import os
import socket
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from dataclasses import dataclass
from typing import Any

from _majorityd_shared.credentials import MARK
from _majorityd_shared.endpoints import Endpoint
from majorityd._arguments import text
from majorityd._tls import Pem as Pem
from majorityd._tls import TlsFiles

# Where gRPC looks for a proxy, in this order.
PROXY_VARIABLES = ("grpc_proxy", "https_proxy", "http_proxy")

NO_ENDPOINT = "no endpoint given: pass one, or set MAJORITYD_ENDPOINT"

#: A token, or a function that returns the current one.
Token = str | Callable[[], str | Awaitable[str]]
Metadata = tuple[tuple[str, str], ...]


def target(endpoint: Endpoint) -> str:
    """The address as gRPC takes it."""
    if endpoint.path:
        return f"unix://{endpoint.path}"
    return f"[{endpoint.host}]:{endpoint.port}" if ":" in endpoint.host else f"{endpoint.host}:{endpoint.port}"


def has_name(endpoint: Endpoint) -> bool:
    """Whether the address comes from DNS, and may change."""
    try:
        ipaddress.ip_address(endpoint.host)
    except ValueError:
        return endpoint.host not in ("", "localhost")
    return False


def is_local(endpoint: Endpoint) -> bool:
    """Whether the daemon is on this machine, so that no proxy is needed."""
    try:
        address = ipaddress.ip_address(endpoint.host)
        return address.is_loopback or address.is_unspecified
    except ValueError:
        return endpoint.host in ("", "localhost", socket.gethostname().lower()) or endpoint.host.endswith(".localhost")


def place(endpoint: Endpoint) -> str:
    """For messages. gRPC does not say that it has asked a proxy."""
    proxy = next((name for name in PROXY_VARIABLES if os.environ.get(name)), None)
    return endpoint.url if proxy is None or is_local(endpoint) else f"{endpoint.url} (the environment sets {proxy})"


@dataclass(frozen=True, repr=False)
class Security:
    """TLS settings for https:// endpoints, and the client's token."""

    ca: Pem | None = None
    cert: Pem | None = None
    key: Pem | None = None
    server_name: str | None = None
    token: Token | None = None
    allow_plaintext_token: bool = False
    #: Runs the token function, possibly elsewhere.
    run: Callable[[Coroutine[Any, Any, object]], Awaitable[object]] = lambda coroutine: coroutine

    def check(self, endpoints: Iterable[Endpoint]) -> None:
        for endpoint in endpoints:
            if self.token is not None and not self.allow_plaintext_token:
                endpoint.check_for_token()
            if self.ca or self.cert or self.key or self.server_name:
                endpoint.check_for_tls()

    @functools.cached_property
    def files(self) -> TlsFiles:
        return TlsFiles(self.ca, self.key, self.cert)

    @functools.cached_property
    def _tokens(self) -> collections.deque[str]:
        """The latest ones that were sent."""
        return collections.deque(maxlen=4)

    def without_tokens(self, words: str) -> str:
        for token in list(self._tokens):
            words = words.replace(token, "***")
        return words

    async def metadata(self) -> Metadata:
        """The headers of each call."""
        token: object = self.token
        if callable(token):
            token = await self.run(_current(token))
        if token is None:
            return ()
        bearer = text("token", token).lstrip(MARK).strip()
        if bearer and bearer not in list(self._tokens):
            self._tokens.append(bearer)
        return (("authorization", f"Bearer {bearer}"),)


async def _current(token: Callable[[], object]) -> object:
    try:
        current = token()
        return await current if inspect.isawaitable(current) else current
    except (SystemExit, KeyboardInterrupt) as error:
        # On an event loop, these would end the loop.
        raise RuntimeError(f"the token function has raised {error!r}") from error
