"""Retries calls that failed because the group had no leader or changed it.

All waiting calls are retried together as soon as the engine reports another leader.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from consensus.engine import Engine
from consensus.errors import (
    ConsensusError,
    NotLeader,
    ProposalDropped,
    ReadFailed,
    Stopped,
    SwitchUnderWay,
)
from consensus.runtime.concurrency.deadlines import Deadlines
from consensus.types import EngineStatus, NodeId

SAME_LEADER_RETRY_S: Final = 0.05
"""Seconds before a call is retried on the leader that rejected it. That leader may be transferring
its leadership, or the link to it may be down. No status change announces the end of either."""

RETRIED_ERRORS: Final = frozenset({NotLeader, ProposalDropped, ReadFailed, SwitchUnderWay})
"""Errors of calls that had no effect and may succeed with another leader. Subclasses such as
``QueueFull`` are not retried, because a new leader would not help."""

Leadership = tuple[int, NodeId]
"""A term and its leader."""


class LeaderRetry:
    """Retries the calls of one node when there is another leader.

    Args:
        engine: reports who leads.
        deadlines: the node's deadlines.
    """

    def __init__(self, engine: Engine, deadlines: Deadlines) -> None:
        self._engine = engine
        self._deadlines = deadlines
        self.waiting: dict[asyncio.Future[None], None] = {}
        """A future for each call that waits for a leader, in the order of the calls."""
        self._watch: asyncio.Task[None] | None = None
        self._closed = False

    async def run[T](
        self,
        call: Callable[[float], Awaitable[T]],
        error: ConsensusError,
        ends_s: float,
        wait_until_s: float,
    ) -> T:
        """Repeat a failed call until it succeeds, fails for another reason, or its time is up.

        Args:
            call: takes its timeout in seconds.
            error: how the first attempt failed.
            ends_s: time of the event loop at which the call times out.
            wait_until_s: time of the event loop until which it may wait for a leader.

        Raises:
            NotLeader: there was no leader until ``wait_until_s``.
            ConsensusError: the error of the last attempt.
        """
        loop = asyncio.get_running_loop()
        failed: Leadership | None = None
        while type(error) in RETRIED_ERRORS and loop.time() < wait_until_s:
            if type(error) is SwitchUnderWay:  # a switch takes longer than an election
                wait_until_s = ends_s
            failed = await self._next_leadership(failed, wait_until_s)
            if self._closed:
                break
            if failed is None:
                raise NotLeader(None, "the group had no leader in time") from error
            try:
                return await call(max(0.0, ends_s - loop.time()))
            except (ProposalDropped, ReadFailed) as latest:
                error = latest
        raise error

    def close(self) -> None:
        """End all waiting calls with their last error."""
        self._closed = True
        self._wake_all()

    async def _next_leadership(
        self, failed: Leadership | None, wait_until_s: float
    ) -> Leadership | None:
        """Wait for a term and leader to retry with, at most until the loop time ``wait_until_s``.

        ``failed`` is the term and leader of the last attempt. A different pair is returned at once,
        and the same pair only after ``SAME_LEADER_RETRY_S`` or when the time is up. The result is
        None if there is no leader by then, or if the node is stopping.
        """
        loop = asyncio.get_running_loop()
        while not self._closed:
            current, left_s = self._current(), wait_until_s - loop.time()
            if left_s <= 0 or (current is not None and current != failed):
                return current
            await self._wait(left_s if current is None else min(left_s, SAME_LEADER_RETRY_S))
            failed = None
        return None

    async def _wait(self, timeout_s: float) -> None:
        """Wait until a leader is elected or the time is up."""
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.waiting[future] = None
        if self._watch is None or self._watch.done():
            self._watch = asyncio.create_task(self._watch_leadership(self._current()))
        deadline = self._deadlines.add(timeout_s, partial(_wake, future))
        try:
            await future
        finally:
            deadline.cancel()
            del self.waiting[future]
            if not self.waiting and self._watch is not None:
                self._watch.cancel()
                self._watch = None

    async def _watch_leadership(self, known: Leadership | None) -> None:
        """Wake all waiting calls whenever a leader is elected.

        ``known`` is the term and leader to compare the engine's first report with.
        """
        with contextlib.suppress(Stopped):
            async for status in self._engine.watch_status():
                previous, known = known, _leadership(status)
                if known is not None and known != previous:
                    self._wake_all()

    def _wake_all(self) -> None:
        for future in self.waiting:
            _wake(future)

    def _current(self) -> Leadership | None:
        try:
            return _leadership(self._engine.status())
        except Stopped:
            return None


def _leadership(status: EngineStatus) -> Leadership | None:
    return None if status.leader is None else (status.term, status.leader)


def _wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
