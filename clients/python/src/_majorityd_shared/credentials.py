"""Reads tokens and PEM files. No error has any of their content."""

from __future__ import annotations

import os
import re
import ssl

# A wrong path must not fill the memory.
TOKEN_MAX, PEM_MAX = 64 << 10, 16 << 20
# What Windows editors put before the text of a file.
MARK = "\ufeff"


def checked_token(token: object) -> str:
    text = token.lstrip(MARK).strip() if isinstance(token, str) else ""
    if not re.fullmatch("[!-~]+", text):
        raise ValueError("a token is one line of ASCII without spaces")
    return text


class TokenFile:
    """Returns the token in a file. While that is missing or empty, the last one stays."""

    def __init__(self, path: str) -> None:
        self._path, self._token = path, ""

    def __call__(self) -> str:
        """Raises an OSError or a ValueError if the file has never had a token."""
        # A pipe can be read only once.
        if not self._token or os.path.isfile(self._path):
            try:
                with open(self._path, "rb") as file:
                    self._token = checked_token(_decode(file.read(TOKEN_MAX), "the file"))
            except (OSError, ValueError):
                if not self._token:
                    raise
        return self._token


def read_pem(path: str | os.PathLike[str]) -> bytes:
    with open(path, "rb") as file:
        if len(content := file.read(PEM_MAX + 1)) > PEM_MAX:
            raise ValueError(f"{os.fspath(path)} has more than 16 MiB, so it is no certificate or key")
    return content


def checked_pem(content: bytes, name: str, context: ssl.SSLContext | None = None) -> bytes:
    """Returns the content as ASCII, if OpenSSL can read each of its certificates. `context` then trusts them.

    OpenSSL and gRPC take a certificate with a damaged first line for a comment, and gRPC also ignores all from the
    first damaged one on. So the parser gets them one by one.
    """
    # DER begins with an ASN.1 sequence, and the number of bytes that its length has.
    if content.startswith((b"\x30\x81", b"\x30\x82")):
        tool = "pkey" if name == "key" else "x509"
        raise ValueError(f"`{name}` is not PEM, but seems to be DER: convert it with `openssl {tool} -inform der`")
    # Files that were joined have several marks.
    pem = _decode(content, f"`{name}`").replace(MARK, "").encode("ascii", errors="replace")
    context = context or ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _, *certificates = re.split(rb"(?m)^(?=.*BEGIN CERTIFICATE-)", pem)
    if name == "ca" and not re.search(rb"BEGIN (TRUSTED |X509 )?CERTIFICATE-", pem):
        raise ValueError("`ca` has no certificate in PEM, which begins with -----BEGIN CERTIFICATE-----")
    for number, certificate in enumerate(certificates, 1):
        try:
            context.load_verify_locations(cadata=certificate.decode())
        except ssl.SSLError:
            raise ValueError(
                f"certificate {number} in `{name}` is not valid PEM: check that it is complete, that BEGIN and END "
                "have lines of their own without indentation, and that lines end in LF or CRLF"
            ) from None
    return pem


def problem_of(error: OSError | ValueError) -> str:
    """Without the path, because a secret may stand in its place."""
    return getattr(error, "strerror", None) or str(error)


def _decode(content: bytes, name: str) -> str:
    if b"\0" in content:
        raise ValueError(f"{name} is binary or UTF-16: save it as text in UTF-8")
    return content.decode("utf-8-sig", errors="replace")
