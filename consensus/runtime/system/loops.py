"""Chooses event loops, and lets them wait for sockets."""

from __future__ import annotations

import asyncio
from asyncio.proactor_events import BaseProactorEventLoop
from collections.abc import Callable, Coroutine
from typing import Any, Final

from consensus.runtime.extras import needs_extra
from consensus.runtime.system import IS_WINDOWS

POLL_S: Final = 0.002


def server_loop_class() -> type[asyncio.AbstractEventLoop]:
    """Return the class of the event loop of a server process."""
    if IS_WINDOWS:
        return asyncio.SelectorEventLoop
    with needs_extra("cli"):
        import uvloop

    return uvloop.Loop


def run_server[T](main: Coroutine[Any, Any, T]) -> T:
    """Like ``asyncio.run``, with a loop of ``server_loop_class``."""
    with asyncio.Runner(loop_factory=server_loop_class()) as runner:
        return runner.run(main)


def is_standard_loop(loop: asyncio.AbstractEventLoop) -> bool:
    """Return whether asyncio creates such a loop by default."""
    return type(loop) is asyncio.SelectorEventLoop or isinstance(loop, BaseProactorEventLoop)


class Readiness:
    """Calls a function in the running loop while a descriptor is readable, from ``start`` on.

    The default loop of Windows cannot wait for that, and no loop can wait for the descriptor -1.
    The loop then asks ``is_ready`` at short intervals.
    """

    def __init__(
        self,
        descriptor: int,
        callback: Callable[[], object],
        is_ready: Callable[[], object] = lambda: True,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._descriptor = descriptor
        self._callback = callback
        self._is_ready = is_ready
        self._polls = descriptor < 0 or isinstance(self._loop, BaseProactorEventLoop)
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        if self._polls:
            self.stop()
            self._timer = self._loop.call_later(POLL_S, self._poll)
        else:
            self._loop.add_reader(self._descriptor, self._callback)

    def stop(self) -> None:
        if not self._polls:
            self._loop.remove_reader(self._descriptor)
        elif self._timer is not None:
            self._timer.cancel()

    def _poll(self) -> None:
        self.start()  # first, because the callback may stop it
        if self._is_ready():
            self._callback()


def new_epoll(find: Callable[[str, str], Any]) -> Any:
    """Return an epoll object, or a substitute with the descriptor -1. Both take ``POLL*`` events.

    Args:
        find: returns a function of the standard library, given its module and name.
    """
    try:
        return find("select", "epoll")()
    except AttributeError:
        return _Poll(find("select", "poll")())


class _Poll:
    def __init__(self, poll: Any) -> None:
        self.register = poll.register
        self.modify = poll.modify
        self.unregister = poll.unregister
        self._poll = poll

    def poll(self, timeout_s: float) -> Any:
        return self._poll.poll(timeout_s * 1000)

    def fileno(self) -> int:
        return -1

    def close(self) -> None:
        pass
