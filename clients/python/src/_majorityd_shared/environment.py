"""The variables of the commands. An empty one counts as missing."""

from __future__ import annotations

import os
from pathlib import Path

ENDPOINT = "MAJORITYD_ENDPOINT"
TOKEN, TOKEN_FILE = "MAJORITYD_TOKEN", "MAJORITYD_TOKEN_FILE"
# By the names of the options that they stand in for.
TLS = {"ca": "MAJORITYD_TLS_CA", "cert": "MAJORITYD_TLS_CERT", "key": "MAJORITYD_TLS_KEY"}


def urls() -> list[str]:
    return [url.strip() for url in os.environ.get(ENDPOINT, "").split(",") if url.strip()]


def token() -> tuple[str | None, str | None]:
    """The token, or else the absolute path of its file."""
    text, file = os.environ.get(TOKEN, "").strip(), os.environ.get(TOKEN_FILE)
    if text and file:
        raise ValueError("set only one of them")
    return text or None, str(Path(file).absolute()) if file else None


def tls_files() -> dict[str, str]:
    return {option: path for option, name in TLS.items() if (path := os.environ.get(name))}
