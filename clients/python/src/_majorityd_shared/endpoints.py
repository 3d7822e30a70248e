"""The addresses of daemons."""

from __future__ import annotations

import contextlib
import ipaddress
import re
from dataclasses import dataclass
from urllib.parse import urlsplit

DEFAULT_PORT = 7480


@dataclass(frozen=True)
class Endpoint:
    """A daemon: HOST:PORT, http://HOST:PORT, https://HOST:PORT or unix:///PATH."""

    url: str
    #: Empty for a Unix socket.
    host: str = ""
    port: int = 0
    #: Of a Unix socket.
    path: str = ""
    has_tls: bool = False

    @staticmethod
    def parse(url: str, default_port: int | None = None) -> Endpoint:
        with contextlib.suppress(ValueError):
            parts = urlsplit(url if "://" in url else f"http://{url}")
            if parts.scheme == "unix" and parts.path and not parts.netloc:
                return Endpoint(url, path=parts.path)
            port = default_port if parts.port is None else parts.port
            has_more = "@" in parts.netloc or parts.path.strip("/") or parts.query or parts.fragment
            if parts.scheme in ("http", "https") and parts.hostname and port and not has_more:
                parts.hostname.encode("idna")
                return Endpoint(url, parts.hostname, port, has_tls=parts.scheme == "https")
        raise ValueError(f"invalid endpoint {public(url)!r}: use HOST:PORT, https://HOST:PORT or unix:///PATH")

    @property
    def is_private(self) -> bool:
        """Whether a token that is sent there can't be read on a network."""
        try:
            return self.has_tls or ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return self.host in ("", "localhost")

    def check_for_token(self) -> None:
        if not self.is_private:
            raise ValueError(f"{self.url}: the connection is not encrypted, so the token is not sent")

    def check_for_tls(self) -> None:
        """A Unix socket ignores TLS settings."""
        if self.host and not self.has_tls:
            raise ValueError(f"{self.url}: the connection is not encrypted; TLS settings need https://")


def public(url: str) -> str:
    """Leaves out the parts that may have a password."""
    return re.sub(r"\?.*", "?…", re.sub(r"^(\w+://)?.*@", r"\1…@", url))
