"""The failures of a call, as errors that kombu knows."""

from __future__ import annotations

import logging

from kombu import exceptions

log = logging.getLogger("majorityd.celery")


class Failure(Exception):
    def __init__(self, message: str, reason: str = "") -> None:
        super().__init__(message)
        # The errors of AMQP drop their arguments, which a result backend stores.
        self.args = (message,)
        #: One of docs/reference/errors.md, or empty if no daemon has answered.
        self.reason = reason

    def __str__(self) -> str:
        return str(self.args[0])


class Unavailable(Failure, exceptions.ConnectionError):
    """The call may succeed later. Celery repeats it, and then raises OperationalError. It may have been applied."""

    #: The header `majorityd-recovery`, if the answer had one.
    recovery = ""


class Refused(Failure, exceptions.ChannelError):
    """The daemon has refused the call, and would do so again."""
