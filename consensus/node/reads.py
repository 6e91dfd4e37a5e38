"""Linearizable reads, using ReadIndex (section 6.4 of Ongaro's thesis on Raft).

The leader confirms with a quorum that it still leads, and returns its commit index. Once this
member has applied that index, its state includes every write acknowledged before the read began.
"""

from __future__ import annotations

import asyncio
from functools import cached_property, partial
from typing import Final

from consensus.engine import Engine
from consensus.errors import ConsensusError, ReadFailed, Stopped
from consensus.node.applier import Applier
from consensus.runtime.concurrency.deadlines import Deadline, Deadlines

DEADLINE_STEP_S: Final = 0.01
"""Deadlines are rounded to steps of this length, so that many reads share one timer."""

Waiting = dict[float, tuple[Deadline, list[asyncio.Future[None]]]]
"""Reads by the step in which they time out."""


class LinearizableReads:
    """Waits until the state machine has applied every write acknowledged before a read.

    One ReadIndex runs at a time. Reads that arrive meanwhile share the next one, because a
    ReadIndex is valid only for reads that began before it.

    Args:
        engine: confirms the leadership and returns the index.
        applier: applies the index.
        deadlines: the node's deadlines.
        timeout_s: shortest timeout of a ReadIndex, in seconds.
    """

    def __init__(
        self, engine: Engine, applier: Applier, deadlines: Deadlines, timeout_s: float
    ) -> None:
        self._engine = engine
        self._applier = applier
        self._deadlines = deadlines
        self._timeout_s = timeout_s
        self._current: Waiting = {}
        self._next: Waiting = {}
        self._task: asyncio.Task[None] | None = None
        self._is_confirmed = False
        """Whether the running ReadIndex only waits for this member to apply its index."""

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        """The event loop, cached because ``asyncio.get_running_loop`` makes a system call."""
        return asyncio.get_running_loop()

    def wait(self, timeout_s: float) -> asyncio.Future[None]:
        """Return a future that is done when a read is linearizable.

        It raises ``ReadFailed`` if the read is not confirmed within ``timeout_s`` seconds.
        """
        if timeout_s > self._timeout_s:
            self._timeout_s = timeout_s  # no read fails before its own timeout
        loop = self._loop
        future: asyncio.Future[None] = loop.create_future()
        step = (loop.time() + timeout_s) // DEADLINE_STEP_S
        group = self._next.get(step)
        if group is not None and group[0].pending:
            group[1].append(future)
            return future
        futures = [future]
        expire = partial(self._expire, futures, timeout_s)
        self._next[step] = self._deadlines.add(timeout_s + DEADLINE_STEP_S, expire), futures
        if self._task is None:
            self._task = loop.create_task(self._run())
        return future

    def fail(self, error: ConsensusError) -> None:
        """Raise ``error`` in all waiting reads."""
        self._finish(error)
        self._current, self._next = self._next, {}
        self._finish(error)

    def close(self) -> None:
        """Cancel the ReadIndex that is running."""
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        """Run one ReadIndex after the other until no read waits."""
        try:
            while self._next:
                self._current, self._next = self._next, {}
                try:
                    index = await self._engine.read_index(self._timeout_s)
                    self._is_confirmed = True
                    await self._applier.wait_applied(index)
                except ConsensusError as error:
                    self._finish(error)
                else:
                    self._finish()
        finally:
            self._task = None
            if self._current or self._next:
                self.fail(Stopped("the node was stopped"))

    def _expire(self, futures: list[asyncio.Future[None]], timeout_s: float) -> None:
        reason = (
            "this member has not applied earlier commands"
            if self._is_confirmed
            else "no quorum confirmed the read"
        )
        cause = self._applier.pause_reason()
        text = f"{reason} within {timeout_s:g} s"
        _resolve(futures, ReadFailed(f"{text}: {cause}" if cause else text))

    def _finish(self, error: ConsensusError | None = None) -> None:
        self._is_confirmed = False
        for deadline, futures in self._current.values():
            deadline.cancel()
            _resolve(futures, error)
        self._current = {}


def _resolve(futures: list[asyncio.Future[None]], error: ConsensusError | None) -> None:
    for future in futures:
        if future.done():
            continue
        if error is None:
            future.set_result(None)
        else:
            future.set_exception(error)
