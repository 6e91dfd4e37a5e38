"""Releases the leases and snapshots of connections whose callers cannot wait, or have ended."""

from __future__ import annotations

import asyncio
import functools
import os
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Final, Protocol
from weakref import WeakKeyDictionary, WeakValueDictionary

from consensus.plugins import Flag, call_after_exit_handlers, channel_of

_EXIT_WAIT_S: Final = 2.0
"""A process that cannot reach its group ends after this time, and its leases expire."""


class _Holder(Protocol):
    async def leave_queue(self) -> None: ...


class Cleanup:
    """Makes calls in the event loop of one client or member, and the last ones before it stops."""

    def __init__(self, dispatcher: Any) -> None:
        self._portal = dispatcher.portal
        self._holders: WeakValueDictionary[int, _Holder] = WeakValueDictionary()
        self._tasks: set[asyncio.Task[None]] = set()
        self._watches: set[asyncio.Task[None]] = set()
        self._portal.call_soon(lambda: dispatcher.on_leave.add(self._finish))

    def add(self, holder: _Holder) -> None:
        """Let a connection leave the queue when its client, member or process stops."""
        self._holders[id(holder)] = holder

    def start(
        self, send: Callable[[], Coroutine[Any, Any, None]], *, is_watch: bool = False
    ) -> None:
        """Run a coroutine in the background. This neither blocks nor takes a lock.

        A stop waits for the coroutine, but cancels one that ``is_watch``.
        """
        tasks = self._watches if is_watch else self._tasks

        def spawn() -> None:
            task = self._portal.spawn(send())
            tasks.add(task)
            task.add_done_callback(tasks.discard)

        self._portal.call_soon(spawn)

    def finish_at_exit(self) -> None:
        portal, is_done = self._portal, Flag()
        if not portal.closed and portal.loop.is_running():
            portal.call_soon(
                lambda: portal.spawn(self._finish()).add_done_callback(lambda _: is_done.set())
            )
            is_done.wait(_EXIT_WAIT_S)

    async def _finish(self) -> None:
        holders = [holder for each in self._holders.valuerefs() if (holder := each())]
        leaving = [holder.leave_queue() for holder in holders]
        try:
            await asyncio.gather(*self._tasks, *leaving, return_exceptions=True)
        finally:
            for task in self._watches:
                task.cancel()


_CLEANUPS: Final[WeakKeyDictionary[Any, Cleanup]] = WeakKeyDictionary()


def cleanup_of(database: object) -> Cleanup:
    """Return the cleanup for the client or member of a proxy."""
    dispatcher = channel_of(database, "connect")[0].dispatcher()
    if dispatcher not in _CLEANUPS:
        _CLEANUPS.setdefault(dispatcher, Cleanup(dispatcher))
        _watch_worker_process(os.getpid())
    return _CLEANUPS[dispatcher]


def _finish_all() -> None:
    for cleanup in list(_CLEANUPS.values()):
        cleanup.finish_at_exit()


@functools.cache
def _watch_worker_process(process: int) -> None:
    """Finish at the end of a child of ``multiprocessing``, which may skip ``atexit``."""

    def finish() -> None:
        if all(each.daemon or each is threading.current_thread() for each in threading.enumerate()):
            _finish_all()

    if (util := sys.modules.get("multiprocessing.util")) and util.process.parent_process():
        util.Finalize(None, finish, exitpriority=-100)


call_after_exit_handlers(_finish_all)  # any handler may still commit
