"""The token and the TLS files. Both may be replaced while the process runs."""

from __future__ import annotations

import contextlib
import os
import re
import ssl

from majorityd_celery._errors import Refused, Unavailable
from majorityd_celery._settings import Settings

# A wrong path must not fill the memory.
TOKEN_MAX = 64 << 10


class Credentials:
    """While a file is missing or incomplete, its last content stays in use."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._token = ""
        self._context: ssl.SSLContext | None = None
        self._versions: list[tuple[int, int]] = []

    def headers(self) -> dict[str, str]:
        token, file = self._settings.token, self._settings.token_file
        if file:
            token = self._read_token(file)
        elif callable(token):
            try:
                token = token()
            except Exception as error:
                raise Unavailable(f"the token function has raised {type(error).__name__}") from error
        if token is None:
            return {}
        if not (checked := _checked(token)):
            raise Refused("the token must be one line of ASCII without spaces")
        return {"authorization": f"Bearer {checked}"}

    def _read_token(self, path: str) -> str:
        # A pipe can be read only once.
        if not self._token or os.path.isfile(path):
            with contextlib.suppress(OSError), open(path, encoding="utf-8", errors="replace") as file:
                self._token = _checked(file.read(TOKEN_MAX)) or self._token
        if not self._token:
            # The path stays out of the message, because a token may stand in its place.
            raise Unavailable("MAJORITYD_TOKEN_FILE names no readable file with a token")
        return self._token

    def tls(self) -> ssl.SSLContext:
        settings = self._settings
        try:
            found = [os.stat(path) for path in (settings.ca, settings.cert, settings.key) if path]
            versions = [(file.st_ino, file.st_mtime_ns) for file in found]
            if self._context is None or versions != self._versions:
                self._context, self._versions = self._load(), versions
        except (OSError, ValueError) as error:
            if self._context is None:
                problem = getattr(error, "strerror", None) or "invalid content"
                raise Unavailable(f"can't load the TLS files `ca`, `cert` and `key`: {problem}") from None
        return self._context

    def _load(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.set_alpn_protocols(["http/1.1"])
        if self._settings.ca:
            context.load_verify_locations(self._settings.ca)
        else:
            context.load_default_certs()
        if self._settings.cert:
            # Without a password, OpenSSL would ask for one at the terminal.
            context.load_cert_chain(self._settings.cert, self._settings.key, password="")
        return context


def _checked(token: object) -> str:
    text = token.lstrip("\ufeff").strip() if isinstance(token, str) else ""
    return text if re.fullmatch("[!-~]+", text) else ""
