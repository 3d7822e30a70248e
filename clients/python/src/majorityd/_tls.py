"""The client's certificate, key and CAs, whose files may be renewed while it runs."""

from __future__ import annotations

import codecs
import os
from pathlib import Path

#: PEM text, or the path of a file that has it.
Pem = bytes | str | os.PathLike[str]
# The CAs, the key and the certificate, in the order of gRPC.
Pems = tuple[bytes | None, ...]

# A wrong path must not fill the memory.
BYTES_MAX = 16 << 20


class TlsFiles:
    def __init__(self, *sources: Pem | None) -> None:
        # The first content, or the latest one that a daemon has accepted. New connections begin with it.
        self.accepted: Pems = tuple(map(_read, sources))
        # A pipe can be read only once, and a program may change its directory.
        self._sources = [
            Path(source).absolute() if isinstance(source, str | os.PathLike) and Path(source).is_file() else pem
            for source, pem in zip(sources, self.accepted, strict=True)
        ]

    def current(self) -> Pems:
        """The present content, unless a file is missing or clearly incomplete."""
        try:
            found = tuple(map(_read, self._sources))
        except (OSError, ValueError):
            return self.accepted
        # For an empty file of CAs, gRPC would trust its own.
        is_whole = all(pem is None or pem.count(b"-----BEGIN") == pem.count(b"-----END") > 0 for pem in found)
        return found if is_whole else self.accepted


def _read(pem: Pem | None) -> bytes | None:
    if isinstance(pem, str) and "-----BEGIN" in pem:
        # The error about a missing file would print the key.
        raise ValueError("ca, cert and key take the path of a file, or PEM as bytes")
    if pem is None or isinstance(pem, bytes):
        return pem
    with Path(pem).open("rb") as file:
        if len(content := file.read(BYTES_MAX + 1)) > BYTES_MAX:
            raise ValueError(f"{os.fspath(pem)} has more than 16 MiB, so it is no certificate or key")
    return content.replace(codecs.BOM_UTF8, b"")
