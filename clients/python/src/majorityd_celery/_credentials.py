"""The token and the TLS files. Both may be replaced while the process runs."""

from __future__ import annotations

import os
import ssl

from _majorityd_shared.credentials import TokenFile, checked_pem, checked_token, problem_of, read_pem
from _majorityd_shared.environment import TOKEN_FILE
from majorityd_celery._errors import Refused, Unavailable
from majorityd_celery._settings import Settings


class Credentials:
    """While a file is missing or incomplete, its last content stays in use."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._token_file = TokenFile(settings.token_file) if settings.token_file else None
        self._context: ssl.SSLContext | None = None
        self._versions: list[tuple[int, int]] = []

    def headers(self) -> dict[str, str]:
        token = self._settings.token
        if self._token_file:
            try:
                token = self._token_file()
            except (OSError, ValueError) as error:
                raise Unavailable(f"{TOKEN_FILE} names no readable file with a token: {problem_of(error)}") from None
        elif callable(token):
            try:
                token = token()
            except Exception as error:
                raise Unavailable(f"the token function has raised {type(error).__name__}") from error
        if token is None:
            return {}
        try:
            return {"authorization": f"Bearer {checked_token(token)}"}
        except ValueError:
            raise Refused("the token must be one line of ASCII without spaces") from None

    def tls(self) -> ssl.SSLContext:
        settings = self._settings
        try:
            found = [os.stat(path) for path in (settings.ca, settings.cert, settings.key) if path]
            versions = [(file.st_ino, file.st_mtime_ns) for file in found]
            if self._context is None or versions != self._versions:
                self._context, self._versions = self._load(), versions
        except (OSError, ValueError) as error:
            if self._context is None:
                raise Unavailable(f"can't load the TLS files `ca`, `cert` and `key`: {problem_of(error)}") from None
        return self._context

    def _load(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.set_alpn_protocols(["http/1.1"])
        for name, path in ("ca", self._settings.ca), ("cert", self._settings.cert), ("key", self._settings.key):
            # A pipe can be read only once, and OpenSSL has to read the files itself.
            if path and os.path.isfile(path):
                checked_pem(read_pem(path), name, context if name == "ca" else None)
        if self._settings.ca:
            context.load_verify_locations(self._settings.ca)
        else:
            context.load_default_certs()
        if self._settings.cert:
            # Without a password, OpenSSL would ask for one at the terminal.
            context.load_cert_chain(self._settings.cert, self._settings.key, password="")
        return context
