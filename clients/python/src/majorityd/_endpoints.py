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
from urllib.parse import urlsplit

from majorityd._arguments import text
from majorityd._tls import Pem as Pem
from majorityd._tls import TlsFiles

# Where gRPC looks for a proxy, in this order.
PROXY_VARIABLES = ("grpc_proxy", "https_proxy", "http_proxy")

NO_ENDPOINT = "no endpoint given: pass one, or set MAJORITYD_ENDPOINT"

# What Windows editors put before the text of a file.
MARK = "\ufeff"

#: A token, or a function that returns the current one.
Token = str | Callable[[], str | Awaitable[str]]
Metadata = tuple[tuple[str, str], ...]


@dataclass(frozen=True)
class Endpoint:
    """A daemon: HOST:PORT, http://HOST:PORT, https://HOST:PORT or unix:///PATH."""

    url: str
    target: str
    host: str
    has_tls: bool

    @staticmethod
    def parse(url: str) -> Endpoint:
        problem = f"invalid endpoint {url!r}: use HOST:PORT, https://HOST:PORT or unix:///PATH"
        parts = urlsplit(url if "://" in url else f"http://{url}")
        if parts.scheme == "unix" and parts.path and not parts.netloc:
            return Endpoint(url, f"unix://{parts.path}", "", has_tls=False)
        try:
            is_valid = parts.scheme in ("http", "https") and parts.hostname and parts.port and "@" not in parts.netloc
        except ValueError:
            is_valid = False
        if not is_valid or parts.path not in ("", "/") or parts.query or parts.fragment:
            raise ValueError(problem)
        return Endpoint(url, parts.netloc, parts.hostname or "", has_tls=parts.scheme == "https")

    @property
    def has_name(self) -> bool:
        """Whether the address comes from DNS, and may change."""
        try:
            ipaddress.ip_address(self.host)
        except ValueError:
            return self.host not in ("", "localhost")
        return False

    @property
    def is_private(self) -> bool:
        """Whether a token that is sent there can't be read on a network."""
        try:
            return self.has_tls or ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return self.host in ("", "localhost")

    @property
    def is_local(self) -> bool:
        """Whether the daemon is on this machine, so that no proxy is needed."""
        try:
            address = ipaddress.ip_address(self.host)
            return address.is_loopback or address.is_unspecified
        except ValueError:
            return self.host in ("", "localhost", socket.gethostname().lower()) or self.host.endswith(".localhost")

    def __str__(self) -> str:
        """For messages. gRPC does not say that it has asked a proxy."""
        proxy = next((name for name in PROXY_VARIABLES if os.environ.get(name)), None)
        return self.url if proxy is None or self.is_local else f"{self.url} (the environment sets {proxy})"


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
            if self.token is not None and not endpoint.is_private and not self.allow_plaintext_token:
                raise ValueError(f"{endpoint.url}: the connection is not encrypted, so the token is not sent")
            if (self.ca or self.cert or self.key or self.server_name) and not (endpoint.has_tls or not endpoint.host):
                raise ValueError(f"{endpoint.url}: the connection is not encrypted; TLS settings need https://")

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
