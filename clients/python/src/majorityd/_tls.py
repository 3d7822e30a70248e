"""The client's certificate, key and CAs, whose files may be renewed while it runs."""

from __future__ import annotations

import functools
import os
from pathlib import Path

from _majorityd_shared.credentials import checked_pem, read_pem

#: PEM text, or the path of a file that has it.
Pem = bytes | str | os.PathLike[str]
# The CAs, the key and the certificate, in the order of gRPC.
Pems = tuple[bytes | None, ...]


class TlsFiles:
    def __init__(self, *sources: Pem | None) -> None:
        # The first content, or the latest one that a daemon has accepted. New connections begin with it.
        self.accepted: Pems = tuple(map(_read, sources))
        checked(self.accepted)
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


# Each connection needs the result, and a bundle of CAs may have hundreds of certificates.
@functools.lru_cache(maxsize=4)
def checked(pems: Pems) -> Pems:
    """The content as gRPC takes it. Raises a ValueError if gRPC would skip a certificate."""
    named = zip(pems, ("ca", "key", "cert"), strict=True)
    return tuple(None if pem is None else checked_pem(pem, name) for pem, name in named)


def _read(pem: Pem | None) -> bytes | None:
    if isinstance(pem, str) and "-----BEGIN" in pem:
        # The error about a missing file would print the key.
        raise ValueError("ca, cert and key take the path of a file, or PEM as bytes")
    return pem if pem is None or isinstance(pem, bytes) else read_pem(pem)
