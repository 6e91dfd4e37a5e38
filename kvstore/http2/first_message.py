"""Answers the first message of a stream without a task; see ``unary.FirstMessageHandler``."""

from __future__ import annotations

from collections.abc import Callable

from kvstore.http2.stream import Stream


def is_one_message(body: bytes) -> bool:
    """Return whether ``body`` is exactly one gRPC message without compression."""
    return int.from_bytes(body[:5], "big") == len(body) - 5


class FirstMessage:
    """The ``Responder`` of a first message; calls ``on_done`` whether it was answered or not."""

    __slots__ = ("_on_done", "_stream", "on_abort")

    def __init__(self, stream: Stream, on_done: Callable[[Stream], None]) -> None:
        self.on_abort: Callable[[], object] | None = None
        self._stream = stream
        self._on_done = on_done
        stream.on_abort = self._abort

    def respond(self, head: bytes, body: bytes, trailers: bytes) -> None:
        """Send the response unless it is an error, and leave the stream open."""
        self._stream.on_abort = None
        if trailers:
            self._stream.answer_first_message(head, body, trailers)
        self._on_done(self._stream)

    def _abort(self) -> None:
        if self.on_abort is not None:
            self.on_abort()
