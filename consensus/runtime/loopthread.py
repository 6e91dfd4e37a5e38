"""An event loop in its own thread, for objects with blocking methods."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Coroutine
from concurrent.futures import Future
from typing import Any, Final, TypeVar

from consensus.errors import ConsensusError, Halted, OutcomeUnknown, Stopped
from consensus.runtime import forksafety

T = TypeVar("T")

JOIN_TIMEOUT_S: Final = 10.0


class LoopThread:
    """Runs coroutines for other threads; ``name`` is the name of the thread."""

    def __init__(self, name: str) -> None:
        self.loop = asyncio.new_event_loop()
        self.closed = False
        self.is_forked = False
        """Whether this is the copy in a forked child, which has no thread."""
        self._lock = threading.Lock()
        self._thread = threading.Thread(target=self._run_loop, name=name, daemon=True)
        forksafety.detach_children(self.loop)
        forksafety.notify_in_children(self)
        self._thread.start()

    def submit(self, call: Coroutine[Any, Any, T]) -> Future[T]:
        """Start a coroutine; raise ``Stopped`` after ``close``, and ``Halted`` after a fork."""
        with self._lock:
            if self.closed:
                call.close()
                raise self.closed_error()
            return asyncio.run_coroutine_threadsafe(self._until_closed(call), self.loop)

    def run(self, call: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine and wait for its result."""
        try:
            check_may_block(self.loop)
        except RuntimeError:
            call.close()
            raise
        return self.submit(call).result()

    def close(self) -> None:
        """End the running coroutines and the thread. Safe to call twice."""
        with self._lock:
            if self.closed:
                return
            self.closed = True
            self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(JOIN_TIMEOUT_S)

    def closed_error(self) -> ConsensusError:
        """Return the error for calls after ``close`` or a fork."""
        if self.is_forked:
            return Halted(
                "this process was forked after the member was started: start the member after "
                "the fork, or use a client"
            )
        return Stopped("it was closed")

    def forked(self) -> None:
        self.is_forked, self.closed = self.is_forked or not self.closed, True
        self._lock = threading.Lock()

    async def _until_closed(self, call: Coroutine[Any, Any, T]) -> T:
        try:
            return await call
        except asyncio.CancelledError:
            if self.closed:
                raise OutcomeUnknown("it was closed during the call") from None
            raise

    def _run_loop(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self.loop) as runner:  # cancels tasks at its end
            runner.get_loop().run_forever()
            runner.run(asyncio.sleep(0))  # starts the coroutines that were submitted last


def check_may_block(loop: asyncio.AbstractEventLoop) -> None:
    """Raise ``RuntimeError`` if this thread runs ``loop``, and would wait for itself."""
    if asyncio._get_running_loop() is loop:
        raise RuntimeError(
            "this blocking call would stop the event loop that must answer it. In a coroutine, "
            "use `await proxy.method.aio(...)`; commands and queries cannot call a proxy"
        )
