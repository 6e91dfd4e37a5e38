"""Sends the calls of a test to a member with a majority, as a client does."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Sequence
from typing import Any, cast

from consensus.calls.dispatcher import Dispatcher
from consensus.calls.links import Link, Outcome, Poll, PollResult, Route
from consensus.errors import (
    ConsensusError,
    NotLeader,
    OutcomeUnknown,
    ProposalDropped,
    ReadFailed,
    Stopped,
)
from consensus.runtime.concurrency.tasks import cancel_and_wait
from consensus.types import Consistency


class MajorityRoute(Route):
    """``member`` returns the dispatcher of the member to use, or raises ``Stopped``."""

    def __init__(self, member: Callable[[], Dispatcher]) -> None:
        self._member = member
        self._changed = asyncio.Event()

    async def choose(self, timeout_s: float) -> Link:
        try:
            return _MemberLink(self._member(), self._changed)
        except Stopped as error:
            raise NotLeader(None, str(error)) from None

    def group_changed(self) -> None:
        """End the pending attempts, so that their calls choose a member again."""
        self._changed.set()
        self._changed = asyncio.Event()


class _MemberLink(Link):
    """The link of a member, for another event loop. Its attempts end when ``changed`` is set."""

    def __init__(self, member: Dispatcher, changed: asyncio.Event) -> None:
        self._portal = member.portal
        self._link = cast(Link, member.route)
        self._changed = changed

    def machines(self) -> Collection[str]:
        return self._link.machines()

    async def deduplication_clock_ms(self, timeout_s: float) -> int | None:
        return await self._attempt(self._link.deduplication_clock_ms(timeout_s), ProposalDropped)

    async def propose_batch(
        self, commands: list[bytes], timeout_s: float, *, checked: bool, deduplicated: bool
    ) -> Sequence[Outcome]:
        call = self._link.propose_batch(
            commands, timeout_s, checked=checked, deduplicated=deduplicated
        )
        return await self._attempt(call, OutcomeUnknown)

    async def query(self, request: Any, consistency: Consistency, timeout_s: float) -> Any:
        return await self._attempt(self._link.query(request, consistency, timeout_s), ReadFailed)

    async def poll(self, poll: Poll, timeout_s: float) -> PollResult:
        return await self._attempt(self._link.poll(poll, timeout_s), ReadFailed)

    async def _attempt[T](self, call: Coroutine[Any, Any, T], error: type[ConsensusError]) -> T:
        running = asyncio.create_task(self._portal.run_async(call, writes=error is OutcomeUnknown))
        changed = asyncio.create_task(self._changed.wait())
        try:
            await asyncio.wait([running, changed], return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel_and_wait(running, changed)
        if self._changed.is_set():
            raise error("the test has stopped, started or separated members")
        return running.result()
