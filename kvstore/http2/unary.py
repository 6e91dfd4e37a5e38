"""The interface for requests that are served without a task and without ASGI messages.

An application may offer it besides ASGI. The server uses it for a request whose body is small and
arrives without delay, and serves the same request through ASGI otherwise.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Protocol, runtime_checkable


class Responder(Protocol):
    """The receiver of one response."""

    on_abort: Callable[[], object] | None
    """Set by a handler that responds later; called if the client no longer waits."""

    def respond(self, head: bytes, body: bytes, trailers: bytes) -> None:
        """Send encoded header blocks and a body; without trailers, only ``head`` is sent."""


UnaryHandler = Callable[[Responder, bytes, bytes | None, float], None]
"""Takes the request's body, its ``grpc-timeout`` and the arrival of its headers
(``time.monotonic``), and responds now or later."""


class FirstMessageHandler(partial[None]):
    """A ``UnaryHandler`` for the first message of a gRPC stream, which often is its only one.

    If the stream stays open, the ASGI application serves the rest as a new call. If the handler
    responds with an error, the application gets the first message, too. So each message must be
    independent of earlier ones, and safe to repeat.
    """


@runtime_checkable
class UnaryApp(Protocol):
    """An application that serves some requests with a ``UnaryHandler``."""

    def unary_handler(self, scope: Mapping[str, Any]) -> UnaryHandler | None:
        """Return the handler for all requests with this scope, which has no ``grpc-timeout``."""
