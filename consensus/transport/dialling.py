"""Opens connections to other members, and describes errors for the log."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import socket
import ssl
import time
from typing import Final

from consensus.errors import ConfigError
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
    """Connect to "host:port" or "unix://PATH"; raise ``OSError`` if that fails."""
    if address.startswith(UNIX_PREFIX):
        path = address.removeprefix(UNIX_PREFIX)
        async with asyncio.timeout(timeout_s):
            return await asyncio.open_unix_connection(
                path, ssl=tls, server_hostname=socket_host(path) if tls else None
            )
    host, port = split_address(address)
    doing = f"the host name {host!r} was not resolved"
    failure: OSError | None = None
    try:
        async with asyncio.timeout(timeout_s):
            found = await _resolve(host, port)
            doing = "it did not answer"
            for numeric in found:
                try:
                    return await asyncio.open_connection(
                        numeric, port, ssl=tls, server_hostname=host if tls else None
                    )
                except OSError as error:
                    if failure is None or isinstance(failure, ConnectionRefusedError):
                        failure = error  # "localhost" often has an address that nobody listens on
    except TimeoutError:
        raise TimeoutError(f"{doing} in {timeout_s:g} s") from None
    raise failure or OSError(f"the host name {host!r} has no address")


def unreachable_reason(error: Exception) -> str:
    """Describe an error of ``connect`` or of the handshake, other than those of TLS."""
    if isinstance(error, socket.gaierror):
        return f"its host name cannot be resolved: {error.strerror}"
    if isinstance(error, BadFrame):
        return f"the server there is not a member: {error}"
    if isinstance(error, TimeoutError):
        return str(error) or "it did not answer in time"
    if isinstance(error, ConnectionRefusedError):
        return "connection refused: no member listens there"
    if isinstance(error, asyncio.IncompleteReadError | ConnectionResetError):
        return "it ended the connection without an answer"
    if isinstance(error, OSError) and error.errno:
        return os.strerror(error.errno).lower()
    return str(error) or type(error).__name__


async def _resolve(host: str, port: int) -> list[str]:
    """Return the numeric addresses of a host name or address."""
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(host)
        return [host]
    loop = asyncio.get_running_loop()
    found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    return [str(where[0]) for _, _, _, _, where in found]


def socket_host(path: str) -> str:
    """Return the name in the certificate of a unix socket: HOST of a file named HOST:PORT."""
    return os.path.basename(path).rpartition(":")[0] or "localhost"


def check_address(address: str) -> None:
    """Raise ``ConfigError`` unless an address is "host:port" or "unix://PATH"."""
    if not address.startswith(UNIX_PREFIX) or address == UNIX_PREFIX:
        split_address(address)


def split_address(address: str) -> tuple[str, int]:
    """Return host and port of "host:port" or "[host]:port"; raise ``ConfigError`` for others."""
    host, _, port = address.rpartition(":")
    if not host or "/" in host or not port.isdigit():
        raise ConfigError(f"{address!r} is not of the form host:port")
    return host.strip("[]"), int(port)
