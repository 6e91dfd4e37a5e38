"""Why a request to an endpoint has got no answer. All clients and commands use these reasons.

A member with another secret or authority closes the connection without a word. So does a member
that crashes, and a load balancer without members. Only ``refuses_requests`` tells them apart.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import socket
import ssl
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from consensus.runtime.net.connections import open_socket
from consensus.runtime.net.failures import Cause, failure_cause
from consensus.runtime.net.resolver import is_unresolved, resolve

SILENCE_S_MIN: Final = 0.25
STEP_TIMEOUT_S: Final = 5.0
LARGE_REQUEST_BYTES: Final = 64 << 10
"""A larger request needs more than half a second at 1 Mbit/s."""

_HELLO_FRAGMENTS: Final = bytes.fromhex("16 0301 0001 01  16 0301 0001 00")
"""Two records with one byte each of a ClientHello. A server of TLS waits for the rest (RFC 8446,
section 5.1). A balancer that reads the server name from the first record makes its choice."""
_NO_TLS: Final = (
    "it does not use TLS. Check the address, or connect without a secret or certificate"
)


class Reason(enum.StrEnum):
    """The field ``reason`` in the status of an endpoint that does not answer."""

    UNREACHABLE = "unreachable"
    """Nothing listens there, or the host is not found."""
    CLOSED = "closed"
    TIMEOUT = "timeout"
    REFUSED = "refused"
    """Something runs there, and does not serve this client."""


class Failure(NamedTuple):
    """A reason, and the words that follow the endpoint in a message."""

    reason: Reason
    text: str

    def answer(self, endpoint: str) -> dict[str, str]:
        """Return what stands for the endpoint's answer in a survey."""
        return {"error": f"{endpoint} {self.text}", "reason": self.reason.value}


CLOSED: Final = Failure(Reason.CLOSED, "closed the connection without an answer")
TIMEOUT: Final = Failure(Reason.TIMEOUT, "did not answer in time")
UNRESOLVED: Final = Failure(
    Reason.TIMEOUT,
    "cannot be reached: its host name was not resolved in time. Check the name server, or raise "
    "the timeout (timeout_s, operation_timeout_s or --timeout)",
)


def explain(failure: Failure, endpoint: str) -> Failure:
    """Blame a timeout on the lookup if the endpoint has no address, and so was never contacted."""
    if failure is TIMEOUT and is_unresolved(urlsplit(endpoint).hostname or ""):
        return UNRESOLVED
    return failure


def upload_advice(request_bytes: int, setting: str) -> str:
    """Return the end of the message about a timeout, if the client cannot see its upload's end."""
    if request_bytes <= LARGE_REQUEST_BYTES:
        return ""
    return f" (the request has {request_bytes} bytes; on a slow link, raise {setting})"


def classify(error: BaseException | None) -> Failure:
    """Return the failure for an error of a socket, or for an error of httpx, which wraps one."""
    if isinstance(error, BaseExceptionGroup):  # one error for each address
        return classify(error.exceptions[0])
    if error is None:
        return CLOSED
    is_wrapper = type(error) is OSError and error.errno is None and error.__cause__ is not None
    match None if is_wrapper else failure_cause(error):
        case Cause.TIMEOUT:
            return TIMEOUT
        case Cause.NO_LISTENER:
            return Failure(Reason.UNREACHABLE, "cannot be reached: nothing listens there")
        case Cause.CLOSED:
            return CLOSED
        case Cause.TLS:
            is_plain = getattr(error, "reason", "") == "WRONG_VERSION_NUMBER"
            return Failure(Reason.REFUSED, f"cannot be reached: {_NO_TLS if is_plain else error}")
        case Cause.UNKNOWN_HOST:
            text = f"its host name was not resolved ({error}). Check the name and the name server"
            return Failure(Reason.UNREACHABLE, f"cannot be reached: {text}")
        case Cause.NETWORK:
            return Failure(Reason.UNREACHABLE, f"cannot be reached: {error}")
    return classify(error.__cause__ or error.__context__)


async def refuses_requests(endpoint: str, tls: ssl.SSLContext, closed_after_s: float) -> bool:
    """Return whether a connection stays open while the client is silent, and ends at a request.

    Args:
        closed_after_s: how long an earlier connection has lasted. A load balancer without members
            closes the silent connection after the same time.
    """
    url = urlsplit(endpoint)
    host, silence_s = url.hostname or "", SILENCE_S_MIN + 1.5 * closed_after_s

    async def connect() -> socket.socket:
        return await open_socket(await resolve(host), url.port or 0, STEP_TIMEOUT_S)

    with contextlib.suppress(OSError):
        async with asyncio.timeout(2 * (silence_s + STEP_TIMEOUT_S)):
            with await connect() as connected, contextlib.suppress(ConnectionError, ssl.SSLError):
                return await _stays_open(connected, silence_s) and await _ends_at_request(
                    connected, tls if url.scheme == "https" else None, host
                )
            # The handshake has failed. A balancer may have waited for its first message.
            with await connect() as connected:
                await asyncio.get_running_loop().sock_sendall(connected, _HELLO_FRAGMENTS)
                return await _stays_open(connected, silence_s)
    return False


async def _stays_open(connected: socket.socket, silence_s: float) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(silence_s):
            with contextlib.suppress(ConnectionError):
                await asyncio.get_running_loop().sock_recv(connected, 1)
        return False
    return True


async def _ends_at_request(connected: socket.socket, tls: ssl.SSLContext | None, host: str) -> bool:
    try:
        reader, writer = await asyncio.open_connection(
            sock=connected.dup(), ssl=tls, server_hostname=host if tls else None
        )
    except OSError as error:
        error.__traceback__ = None  # its frames form a cycle that would keep the TLS buffer
        raise
    try:
        writer.write(b"GET /livez HTTP/1.1\r\nHost: raftyard\r\n\r\n")
        return not await reader.read(1)
    except ConnectionError, ssl.SSLError:
        return True
    finally:
        writer.transport.abort()
