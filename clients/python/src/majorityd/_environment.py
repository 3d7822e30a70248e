"""What `connect()` without arguments reads: the same variables as the commands."""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from majorityd._endpoints import NO_ENDPOINT, Endpoint, Security
from majorityd._lease import log

TOKEN, TOKEN_FILE = "MAJORITYD_TOKEN", "MAJORITYD_TOKEN_FILE"
TLS = ("MAJORITYD_TLS_CA", "MAJORITYD_TLS_CERT", "MAJORITYD_TLS_KEY")
# A wrong path must not fill the memory.
TOKEN_MAX = 64 << 10


def default_endpoints() -> list[str]:
    """A host without a port means 7480. While pytest imports modules, there may be none: a fixture gives them one."""
    urls = [url.strip() for url in os.environ.get("MAJORITYD_ENDPOINT", "").split(",") if url.strip()]
    if not urls and not getattr(sys.modules.get("pytest_majorityd"), "is_collecting", False):
        raise ValueError(NO_ENDPOINT)
    return [url if re.search(r"^unix:|:\d*/?$", url) else f"{url.removesuffix('/')}:7480" for url in urls]


def with_credentials(security: Security, endpoints: Sequence[Endpoint]) -> Security:
    """Adds the token and the TLS files. They may be meant for other programs, so unfit ones are no error."""
    for names, add in (((TOKEN, TOKEN_FILE), _with_token), (TLS, _with_tls)):
        if found := [name for name in names if os.environ.get(name)]:
            try:
                changed = add(security)
                changed.check(endpoints)
                _ = changed.files
                security = changed
            except (OSError, ValueError) as error:
                # A secret may stand in the place of a path.
                log.warning("ignoring %s: %s", ", ".join(found), getattr(error, "strerror", None) or error)
    return security


def _with_token(security: Security) -> Security:
    token, file = os.environ.get(TOKEN, "").strip(), os.environ.get(TOKEN_FILE)
    if token and file:
        raise ValueError("set only one of them")
    return replace(security, token=_TokenFile(Path(file).absolute()) if file else _checked(token))


def _with_tls(security: Security) -> Security:
    ca, cert, key = (os.environ.get(name) or None for name in TLS)
    if bool(cert) != bool(key):
        raise ValueError("a certificate and its key need each other")
    return replace(security, ca=ca, cert=cert, key=key)


def _checked(token: str) -> str:
    if not re.fullmatch("[!-~]+", token):
        raise ValueError("a token is one line of ASCII without spaces")
    return token


class _TokenFile:
    """Returns the token in a file. While that is missing or empty, the last one stays."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._token = self._read()

    def __call__(self) -> str:
        with contextlib.suppress(OSError, ValueError):
            # A pipe can be read only once.
            if self._path.is_file():
                self._token = self._read()
        return self._token

    def _read(self) -> str:
        with self._path.open(encoding="utf-8-sig", errors="replace") as file:
            return _checked(file.read(TOKEN_MAX).strip())
