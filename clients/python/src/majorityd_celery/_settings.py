"""Reads the broker's URL, the transport options and the environment."""

from __future__ import annotations

import functools
import ipaddress
import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from majorityd_celery._errors import log

DEFAULT_PORT = 7480
TLS_FILES = ("ca", "cert", "key")


@dataclass(frozen=True)
class Endpoint:
    url: str
    #: Empty for a Unix socket.
    host: str
    port: int
    path: str
    has_tls: bool

    @staticmethod
    def parse(url: str) -> Endpoint:
        try:
            parts = urlsplit(url if "://" in url else f"http://{url}")
            if parts.scheme == "unix" and parts.path and not parts.netloc:
                return Endpoint(url, "", 0, parts.path, has_tls=False)
            has_more = "@" in parts.netloc or parts.path.strip("/") or parts.query or parts.fragment
            if parts.scheme in ("http", "https") and parts.hostname and parts.port != 0 and not has_more:
                parts.hostname.encode("idna")
                return Endpoint(url, parts.hostname, parts.port or DEFAULT_PORT, "", parts.scheme == "https")
        except ValueError:
            pass
        raise ValueError(f"invalid endpoint {_public(url)!r}: use HOST:PORT, https://HOST:PORT or unix:///PATH")

    @property
    def is_private(self) -> bool:
        """Whether a token that is sent there can't be read on a network."""
        try:
            return self.has_tls or ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return self.host in ("", "localhost")


@dataclass(frozen=True, repr=False)
class Settings:
    endpoints: tuple[Endpoint, ...]
    prefix: str
    lease_ttl: float
    revoke_ttl: float
    highest_first: bool
    token: str | Callable[[], str] | None
    token_file: str | None
    ca: str | None
    cert: str | None
    key: str | None
    server_name: str | None

    @staticmethod
    def read(urls: Sequence[str], options: Mapping[str, Any], wants_tls: bool = False) -> Settings:
        """Ignores unknown options, because kombu adds its own, and those for Redis may still be there."""
        if options.get("global_keyprefix") and "prefix" not in options:
            raise ValueError("`global_keyprefix` is for Redis: set the transport option `prefix` instead")
        files = {name: os.fspath(options[name]) for name in TLS_FILES if options.get(name)}
        wants_tls = bool(wants_tls or files or options.get("server_name"))
        if not files:
            files = {name: path for name in TLS_FILES if (path := os.environ.get(f"MAJORITYD_TLS_{name.upper()}"))}
        if ("cert" in files) != ("key" in files):
            raise ValueError("a TLS certificate and its key need each other: set both `cert` and `key`")
        given = _option(options, "endpoints", str | list | tuple | None, None, "a str or a list of them")
        endpoints = _endpoints(urls, given, has_tls=wants_tls or bool(files))
        for endpoint in endpoints:
            if wants_tls and endpoint.host and not endpoint.has_tls:
                raise ValueError(f"{endpoint.url}: the connection is not encrypted; TLS settings need https://")
        token, token_file = _token(options, endpoints)
        return Settings(
            endpoints=endpoints,
            prefix=_option(options, "prefix", str, "", "a str"),
            lease_ttl=_seconds(options, "lease_ttl", 30),
            revoke_ttl=_seconds(options, "revoke_ttl", 7 * 86_400),
            highest_first=_option(options, "highest_first", bool, False, "True or False"),
            token=token,
            token_file=token_file,
            ca=files.get("ca"),
            cert=files.get("cert"),
            key=files.get("key"),
            server_name=options.get("server_name"),
        )

    def key_name(self, *parts: str) -> str:
        """The name of one of the transport's own keys."""
        return f"{self.prefix}celery/{'/'.join(parts)}"


def _endpoints(urls: Sequence[str], given: str | Sequence[str] | None, has_tls: bool) -> tuple[Endpoint, ...]:
    hosts = [host for url in urls if (host := _host(url))]
    if not given and hosts:
        given = [f"https://{host}" if has_tls else host for host in hosts]
    given = given or os.environ.get("MAJORITYD_ENDPOINT", "")
    listed = [url.strip() for url in (given.split(",") if isinstance(given, str) else map(str, given)) if url.strip()]
    return tuple(map(Endpoint.parse, dict.fromkeys(listed or [f"127.0.0.1:{DEFAULT_PORT}"])))


def _host(url: str) -> str:
    if found := re.fullmatch(r"(?:majorityd://)?([^/?#@]*)/*", url.strip()):
        return found[1]
    raise ValueError(
        f"invalid broker URL {_public(url)!r}: use majorityd://HOST:PORT, without a password, path or query. "
        "A token, a prefix and a Unix socket belong in broker_transport_options"
    )


def _public(url: str) -> str:
    """Leaves out the parts that may have a password."""
    return re.sub(r"\?.*", "?…", re.sub(r"^(\w+://)?.*@", r"\1…@", url))


def _token(options: Mapping[str, Any], endpoints: Sequence[Endpoint]) -> tuple[Any, str | None]:
    """The token or the function that returns it, and otherwise its file."""
    exposed = [endpoint.url for endpoint in endpoints if not endpoint.is_private]
    problem = ""
    if exposed and not options.get("allow_plaintext_token"):
        problem = f"{exposed[0]}: the connection is not encrypted, so the token is not sent"
    if token := options.get("token"):
        if problem:
            raise ValueError(f"{problem}; set the option `ca`, or `allow_plaintext_token`")
        return token, None
    token, file = os.environ.get("MAJORITYD_TOKEN"), os.environ.get("MAJORITYD_TOKEN_FILE")
    if token and file:
        problem = "set only one of them"
    if problem and (token or file):
        # The variables may be meant for other programs.
        _warn_once(f"ignoring MAJORITYD_TOKEN and MAJORITYD_TOKEN_FILE: {problem}")
        return None, None
    return token or None, os.path.abspath(file) if file else None


@functools.cache
def _warn_once(message: str) -> None:
    log.warning("%s", message)


def _option(options: Mapping[str, Any], name: str, kind: Any, default: object, expected: str) -> Any:
    if not isinstance(value := options.get(name, default), kind):
        raise ValueError(f"the transport option `{name}` must be {expected}, not {value!r}")
    return value


def _seconds(options: Mapping[str, Any], name: str, default: float) -> float:
    value = _option(options, name, int | float, default, "a number of seconds")
    if not 1 <= value <= 365 * 86_400:
        raise ValueError(f"the transport option `{name}` must be from 1 s to 365 days, not {value!r}")
    return float(value)
