"""What `connect()` without arguments reads: the same variables as the commands."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Sequence
from dataclasses import replace

from _majorityd_shared import environment
from _majorityd_shared.credentials import TokenFile, checked_token, problem_of
from _majorityd_shared.endpoints import DEFAULT_PORT, Endpoint
from _majorityd_shared.environment import TLS, TOKEN, TOKEN_FILE
from majorityd._endpoints import NO_ENDPOINT, Security
from majorityd._lease import log


def default_endpoints() -> list[str]:
    """A host without a port means 7480. While pytest imports modules, there may be none: a fixture gives them one."""
    urls = environment.urls()
    if not urls and not getattr(sys.modules.get("pytest_majorityd"), "is_collecting", False):
        raise ValueError(NO_ENDPOINT)
    return [url if re.search(r"^unix:|:\d*/?$", url) else f"{url.removesuffix('/')}:{DEFAULT_PORT}" for url in urls]


def with_credentials(security: Security, endpoints: Sequence[Endpoint]) -> Security:
    """Adds the token and the TLS files. They may be meant for other programs, so unfit ones are no error.

    TLS files for an https:// endpoint are the exception: without them, the client would trust every public CA.
    """
    for names, add in (((TOKEN, TOKEN_FILE), _with_token), (TLS.values(), _with_tls)):
        if found := [name for name in names if os.environ.get(name)]:
            try:
                changed = add(security)
                changed.check(endpoints)
                _ = changed.files
                security = changed
            except (OSError, ValueError) as error:
                if add is _with_tls and any(endpoint.has_tls for endpoint in endpoints):
                    raise ValueError(f"can't use {', '.join(found)}: {problem_of(error)}") from None
                log.warning("ignoring %s: %s", ", ".join(found), problem_of(error))
    return security


def _with_token(security: Security) -> Security:
    token, path = environment.token()
    if path is None:
        return replace(security, token=checked_token(token))
    file = TokenFile(path)
    # Only the first read can fail.
    file()
    return replace(security, token=file)


def _with_tls(security: Security) -> Security:
    files = environment.tls_files()
    if ("cert" in files) != ("key" in files):
        raise ValueError("a certificate and its key need each other")
    return replace(security, ca=files.get("ca"), cert=files.get("cert"), key=files.get("key"))
