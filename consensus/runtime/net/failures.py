"""Why a connection has failed. Members and clients each have their own words for a cause."""

from __future__ import annotations

import asyncio
import enum
import socket
import ssl
from typing import Final

_ENDED: Final = (
    *(ConnectionError, asyncio.IncompleteReadError),
    *(ssl.SSLEOFError, ssl.SSLZeroReturnError, ssl.SSLWantReadError, ssl.SSLSyscallError),
)


class Cause(enum.Enum):
    """The kinds of errors of a socket."""

    TIMEOUT = enum.auto()
    NO_LISTENER = enum.auto()
    CLOSED = enum.auto()
    TLS = enum.auto()
    UNKNOWN_HOST = enum.auto()
    NETWORK = enum.auto()
    """Any other error of the system, such as a missing route."""


def failure_cause(error: BaseException) -> Cause | None:
    """Return the cause that an error names; None if it is not the error of a socket."""
    if isinstance(error, TimeoutError):
        return Cause.TIMEOUT
    if isinstance(error, ConnectionRefusedError):
        return Cause.NO_LISTENER
    if isinstance(error, _ENDED):
        return Cause.CLOSED
    if isinstance(error, ssl.SSLError):
        return Cause.TLS
    if isinstance(error, socket.gaierror | UnicodeError):
        return Cause.UNKNOWN_HOST
    return Cause.NETWORK if isinstance(error, OSError) else None
