"""Reads the broker's URL, the transport options and the environment."""

from __future__ import annotations

import functools
import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from _majorityd_shared import environment
from _majorityd_shared.endpoints import DEFAULT_PORT, Endpoint, public
from _majorityd_shared.environment import TLS, TOKEN, TOKEN_FILE
from majorityd_celery._errors import log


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
        files = {name: os.fspath(options[name]) for name in TLS if options.get(name)}
        wants_tls = bool(wants_tls or files or options.get("server_name"))
        files = files or environment.tls_files()
        if ("cert" in files) != ("key" in files):
            raise ValueError("a TLS certificate and its key need each other: set both `cert` and `key`")
        given = _option(options, "endpoints", str | list | tuple | None, None, "a str or a list of them")
        endpoints = _endpoints(urls, given, has_tls=wants_tls or bool(files))
        if wants_tls:
            for endpoint in endpoints:
                endpoint.check_for_tls()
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
    given = given or environment.urls()
    listed = [url.strip() for url in (given.split(",") if isinstance(given, str) else map(str, given)) if url.strip()]
    return tuple(Endpoint.parse(url, DEFAULT_PORT) for url in dict.fromkeys(listed or [f"127.0.0.1:{DEFAULT_PORT}"]))


def _host(url: str) -> str:
    if found := re.fullmatch(r"(?:majorityd://)?([^/?#@]*)/*", url.strip()):
        return found[1]
    raise ValueError(
        f"invalid broker URL {public(url)!r}: use majorityd://HOST:PORT, without a password, path or query. "
        "A token, a prefix and a Unix socket belong in broker_transport_options"
    )


def _token(options: Mapping[str, Any], endpoints: Sequence[Endpoint]) -> tuple[Any, str | None]:
    """The token or the function that returns it, and otherwise its file."""

    def check_endpoints() -> None:
        if not options.get("allow_plaintext_token"):
            for endpoint in endpoints:
                endpoint.check_for_token()

    if token := options.get("token"):
        try:
            check_endpoints()
        except ValueError as error:
            raise ValueError(f"{error}; set the option `ca`, or `allow_plaintext_token`") from None
        return token, None
    try:
        token, file = environment.token()
        if token or file:
            check_endpoints()
        return token, file
    except ValueError as error:
        # The variables may be meant for other programs.
        _warn_once(f"ignoring {TOKEN} and {TOKEN_FILE}: {error}")
        return None, None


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
