"""Opens connections to other members, and describes errors for the log."""

from __future__ import annotations

import asyncio
import os
import ssl
import time
from functools import partial
from typing import Final

from consensus.runtime.net.addresses import split_address
from consensus.runtime.net.connections import ATTEMPT_DELAY_S, first_success, open_socket
from consensus.runtime.net.failures import Cause, failure_cause
from consensus.runtime.net.resolver import resolve
from consensus.runtime.security.trust import without_added_trust
from consensus.runtime.security.verification import report_connection
from consensus.runtime.system.sockets import error_text
from consensus.transport.codec import BadFrame

DIAL_TIMEOUT_S: Final = 1.0
UNIX_PREFIX: Final = "unix://"

UNREACHABLE_S: Final = 2.0
"""A peer is logged as unreachable after this time: members of a group do not start at once."""

REPEAT_S: Final = 600.0
"""Seconds until an unchanged condition is logged again."""

REMEMBERED_MAX: Final = 64
"""Logged conditions that are remembered."""


class LogThrottle:
    """Limits how often the same condition is logged, because members connect again and again."""

    def __init__(self) -> None:
        self._logged: dict[object, float] = {}

    def is_due(self, condition: object) -> bool:
        """Whether to log a condition now: it was not logged in the last ``REPEAT_S`` seconds."""
        now = time.monotonic()
        logged = self._logged.get(condition)
        if logged is not None and now - logged < REPEAT_S:
            return False
        if len(self._logged) >= REMEMBERED_MAX:
            del self._logged[next(iter(self._logged))]
        self._logged.pop(condition, None)
        self._logged[condition] = now
        return True

    def clear(self) -> bool:
        """Forget all conditions, because they have ended; return whether there were any."""
        logged, self._logged = self._logged, {}
        return bool(logged)


async def connect(
    address: str, tls: ssl.SSLContext | None, timeout_s: float
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to "host:port" or "unix://PATH"; raise ``OSError`` if that fails.

    The time to resolve the host name does not count towards ``timeout_s``.
    """
    tls = without_added_trust(tls)
    if address.startswith(UNIX_PREFIX):
        path = address.removeprefix(UNIX_PREFIX)
        async with asyncio.timeout(timeout_s):
            reader, writer = await asyncio.open_unix_connection(
                path, ssl=tls, server_hostname=socket_host(path) if tls else None
            )
    else:
        host, port = split_address(address)
        found = await resolve(host)
        attempts = [partial(_open_streams, ip, port, tls, host, timeout_s) for ip in found]
        reader, writer = await first_success(
            attempts, ATTEMPT_DELAY_S, lambda both: both[1].close()
        )
    report_connection(writer.transport)
    return reader, writer


async def _open_streams(
    ip: str, port: int, tls: ssl.SSLContext | None, host: str, timeout_s: float
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    connected = await open_socket([ip], port, timeout_s)
    async with asyncio.timeout(timeout_s):
        return await asyncio.open_connection(
            sock=connected, ssl=tls, server_hostname=host if tls else None
        )


def unreachable_reason(error: Exception) -> str:
    """Describe an error of ``connect`` or of the handshake, other than those of TLS."""
    if isinstance(error, BadFrame):
        return f"the server there is not a member: {error}"
    match failure_cause(error):
        case Cause.UNKNOWN_HOST:
            return f"its host name cannot be resolved: {getattr(error, 'strerror', error)}"
        case Cause.TIMEOUT:
            return str(error) or "it did not answer in time"
        case Cause.NO_LISTENER:
            return "connection refused: no member listens there"
        case Cause.CLOSED:
            return "it ended the connection without an answer"
        case Cause.NETWORK if number := getattr(error, "errno", None):
            return error_text(number).lower()
    return str(error) or type(error).__name__


def socket_host(path: str) -> str:
    """Return the name in the certificate of a unix socket: HOST of a file named HOST:PORT."""
    return os.path.basename(path).rpartition(":")[0] or "localhost"


def check_address(address: str) -> None:
    """Raise ``ConfigError`` unless an address is "host:port" or "unix://PATH"."""
    if not address.startswith(UNIX_PREFIX) or address == UNIX_PREFIX:
        split_address(address)
