"""Directs calls so that a program's error paths run, and observes whether the program recovers.

A cell waits three times for an answer of each method at certain members:

================== ================= ==========================================================
wait               members           what counts
================== ================= ==========================================================
``warm_up``        all               any end of a call
``hold_isolation`` the isolated ones any end of a call that was sent during the isolation
``check_recovery`` the remaining     a result; or a refusal, if another member has a result
================== ================= ==========================================================

Meanwhile ``choose_member`` sends each drawn call to a member where its method is still awaited.
``check_recovery`` also waits for each key that has failed at a member; see ``failed_keys``.
``send_writes`` and ``send_late_reads`` direct calls in the same way, but await no answers.
The keys of ``send_writes`` then get no writes until they were read; see ``unread_writes``.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

import attrs

from chaos.history.format import LOST_ANSWERS, UNANSWERED, UNRECOVERED, Operation, Outcome
from chaos.history.recorder import Recorder
from chaos.workloads.failed_keys import FailedKeys
from chaos.workloads.unread_writes import READ_WITHIN_S, UnreadWrites

ANSWER_WITHIN_S: Final = 45.0
"""How long a request stays open. The library's proxies give up after 30 s."""

RECOVER_WITHIN_S: Final = 60.0

OPEN_WRITES_MAX: Final = 2
"""At an isolated or slow member. Each open write can double the search for an order."""

OPEN_READS_MAX: Final = 3
"""Of each method. More could occupy all threads of a server."""

MISSED_WRITES: Final = 20
MISSED_WRITES_TIMEOUT_S: Final = 10.0
"""A read at an isolated member can be stale only if it begins after writes at other members."""

FURTHER_ANSWERS_S: Final = 1.0
"""The isolation continues for the calls that were sent just after the first, with other keys."""

HELD_WRITES_MAX: Final = 4
HOLDING_S: Final = 3.0
"""How long a fault waits until the workload has drawn a write of each method."""

EARLIER_WRITES_S: Final = 0.5
"""How long it then waits for open writes of the same keys, which could be applied later."""

PAUSED_WAIT_S: Final = 4.0
"""The limit of each wait during a pause. A system without failover has no writes then."""

REDIRECT_INTERVAL_S: Final = 0.25
POLL_S: Final = 0.05


class _Route(NamedTuple):
    member: str
    method: str


@attrs.define
class _Request:
    """A request that has not ended.

    Args:
        counts: whether it was sent at the right time for the present wait.
        is_late: whether its client has stopped waiting for it.
    """

    operation: Operation
    counts: bool
    is_late: bool = False
    sent_s: float = attrs.field(factory=time.monotonic)

    @property
    def route(self) -> _Route:
        return _Route(self.operation.node, self.operation.method)


class ErrorPaths:
    """Follows the requests of one workload."""

    def __init__(self, recorder: Recorder, answer_within_s: float, recover_within_s: float) -> None:
        self.answer_within_s = answer_within_s
        self._recover_within_s = recover_within_s
        self._recorder = recorder
        self._open: dict[int, _Request] = {}
        self._may_write: dict[str, bool] = {}
        """Has each method that was called."""
        self._sent_s: dict[_Route, float] = {}
        self._ever_succeeded: set[_Route] = set()
        self._refuses_writes: dict[str, bool] = {}
        """Whether the last write that a member has decided was a refusal."""
        self._failed_keys = FailedKeys()
        self.unread = UnreadWrites()
        self.has_recovered = True
        self.timeouts_s: dict[str, float] = {}
        """By method, the longest time that a write has waited at an isolated member."""

        # The present wait.
        self._awaited: set[_Route] = set()
        self._to_hold: set[_Route] = set()
        self._held: set[int] = set()
        """The operations that ``send_writes`` keeps back until its fault has started."""
        self._released = asyncio.Event()
        self._reads_count = True
        self._last_ended: dict[_Route, Operation] = {}
        self._answered: set[_Route] = set()
        self._succeeded: set[_Route] = set()
        self._refused: set[_Route] = set()

    def sent(self, operation: Operation) -> None:
        request = _Request(operation, counts=operation.may_write or self._reads_count)
        self._open[operation.id] = request
        self._may_write[operation.method] = operation.may_write
        self._sent_s[request.route] = time.monotonic()
        self._failed_keys.sent(operation)
        self.unread.sent(operation)
        if request.route in self._to_hold:
            self._to_hold.remove(request.route)
            self._held.add(operation.id)
            self.unread.add(operation)

    async def wait_if_held(self, operation: Operation) -> None:
        if operation.id in self._held:
            await self._released.wait()
            self._open[operation.id].sent_s = time.monotonic()

    def left_open(self, operation: Operation) -> None:
        if request := self._open.get(operation.id):
            request.is_late = True

    def ended(self, operation: Operation, *, has_expired: bool) -> None:
        request = self._open.pop(operation.id)
        route = request.route
        self._failed_keys.ended(operation)
        self.unread.ended(operation)
        if operation.outcome is Outcome.OK:
            self._ever_succeeded.add(route)
        if operation.may_write and (operation.outcome is Outcome.OK or operation.refused):
            self._refuses_writes[route.member] = operation.refused
        if not self._counts(request):
            return
        if operation.may_write and self._last_change(route.member)[1]:
            waited_s = time.monotonic() - request.sent_s
            self.timeouts_s[route.method] = max(waited_s, self.timeouts_s.get(route.method, 0.0))
        self._last_ended[route] = operation
        if not has_expired:
            self._answered.add(route)
        if operation.outcome is Outcome.OK:
            self._succeeded.add(route)
        elif operation.refused:
            self._refused.add(route)

    def methods_without_result(self) -> set[str]:
        return self._may_write.keys() - {route.method for route in self._ever_succeeded}

    def writing_methods(self) -> set[str]:
        return {method for method, may_write in self._may_write.items() if may_write}

    def would_overwrite(self, member: str, method: str, key: str) -> bool:
        """Return whether a write must be left out, because its key has an unread write."""
        return key in self.unread.keys and _Route(member, method) not in self._to_hold

    def writers(self, members: Sequence[str]) -> list[str]:
        """Return those of these members that accept writes, as a standby does not."""
        return [member for member in members if self._refuses_writes.get(member) is False]

    def choose_member(self, member: str, method: str, reads: bool, key: str) -> str:
        """Return a member at which an answer of this call is awaited, or else ``member``."""
        self._failed_keys.drawn(method, key)
        for route in sorted(self._awaited):
            idle_s = time.monotonic() - self._sent_s.get(route, -math.inf)
            is_due = route.method == method and idle_s > REDIRECT_INTERVAL_S
            if is_due and self.admits(route.member, method, reads):
                return route.member
        for other in self._failed_keys.members_to_ask(method, key, REDIRECT_INTERVAL_S):
            if self.admits(other, method, reads):
                return other
        return member

    def admits(self, member: str, method: str, reads: bool) -> bool:
        """Return whether a member may get a further call beside its open requests."""
        if _Route(member, method) in self._to_hold:
            return True
        since, is_isolated = self._last_change(member)
        # Requests from before may hang for good, and must not keep new calls away.
        requests = [
            request
            for request in self._open.values()
            if request.operation.node == member and request.operation.start > since
        ]
        if not is_isolated and not any(request.is_late for request in requests):
            return True
        if reads:
            similar = [request for request in requests if request.operation.method == method]
            return sum(request.counts == self._reads_count for request in similar) < OPEN_READS_MAX
        writes = [request.route for request in requests if request.operation.may_write]
        unsent = {
            route.method
            for route in self._awaited.difference(writes)
            if route.member == member and self._may_write[route.method]
        }
        reserved = 1 if unsent and method not in unsent else 0
        return len(writes) + reserved < OPEN_WRITES_MAX

    async def warm_up(self, members: Sequence[str], timeout_s: float) -> None:
        """Wait until it is known which methods each member answers without faults."""
        await self._wait(lambda: self._without_end(members), timeout_s)

    async def send_writes(
        self, members: Sequence[str], start_fault: Callable[[], Awaitable[None]]
    ) -> list[str]:
        """Keep back a write of each method for these members, start a fault, and send them all.

        After the start it would be too late to draw them, because the fault blocks the clients.

        Returns:
            The methods that were sent.
        """
        writes = {route for route in self._routes(members) if self._may_write[route.method]}

        def missing() -> set[_Route]:
            return set(self._to_hold) if len(self._held) < HELD_WRITES_MAX else set()

        self._released = asyncio.Event()
        self._to_hold = set(writes)
        self.unread.begin()
        try:
            await self._wait(missing, HOLDING_S)
            methods = sorted({route.method for route in writes - self._to_hold})
            self._to_hold = set()
            await _until(lambda: not self._has_earlier_writes(), EARLIER_WRITES_S)
            await start_fault()
        finally:
            self._to_hold = set()
            self._held = set()
            self._released.set()
        return methods

    def _has_earlier_writes(self) -> bool:
        others = (it.operation for number, it in self._open.items() if number not in self._held)
        return any(each.may_write and each.key in self.unread.keys for each in others)

    async def wait_for_reads(self) -> None:
        """Wait until the keys of ``send_writes`` get writes again."""
        await _until(lambda: not self.unread.keys, READ_WITHIN_S)

    def note_untested(self, members: Sequence[str], text: str) -> None:
        """Tell the report what the faults have not done to these members."""
        self._recorder.fault(UNANSWERED, "end", members, text, effective=False)

    async def send_late_reads(self, members: Sequence[str]) -> None:
        """Let these paused members miss writes, and then send them a read of each method."""
        self._begin_wait()
        self._reads_count = False
        enough_writes = self._recorder.writes + MISSED_WRITES
        await _until(lambda: self._recorder.writes >= enough_writes, PAUSED_WAIT_S)
        self._reads_count = True
        reads = {route for route in self._routes(members) if not self._may_write[route.method]}

        def unsent() -> set[_Route]:
            return reads - {request.route for request in self._open.values() if request.counts}

        await self._wait(unsent, PAUSED_WAIT_S)

    async def hold_isolation(self, members: Sequence[str]) -> None:
        """Wait until a call of each method has ended at these isolated members."""
        self._begin_wait()
        self._reads_count = False
        enough_writes = self._recorder.writes + MISSED_WRITES
        await self._wait(
            lambda: self._without_end(members) if self._recorder.writes < enough_writes else set(),
            min(MISSED_WRITES_TIMEOUT_S, self.answer_within_s),
        )
        self._reads_count = True
        # Only two writes are open at a time, so many methods need several rounds.
        while missing := await self._wait(lambda: self._without_end(members), self.answer_within_s):
            if missing.isdisjoint(request.route for request in self._open.values()):
                break  # The workload no longer draws these methods.
        await asyncio.sleep(FURTHER_ANSWERS_S)
        for route in sorted(self._routes(members) - self._answered):
            text = f"got no call of {route.method} while it was isolated"
            if route in self._last_ended:
                text = (
                    f"did not answer {route.method} within {self.answer_within_s:g} s "
                    "while it was isolated"
                )
            self._record(UNANSWERED, route, text)

    async def check_recovery(self, members: Sequence[str], fault: str) -> None:
        """Wait until these members answer the methods that they answered before a fault."""
        if not self.has_recovered or not self._recover_within_s:
            return
        self._begin_wait()
        required = self._routes(members) & self._ever_succeeded

        def without_result() -> set[_Route]:
            served = {route.method for route in self._succeeded}
            excused = {route for route in self._refused if route.method in served}
            return required - self._succeeded - excused

        deadline = time.monotonic() + self._recover_within_s
        missing = await self._wait(without_result, self._recover_within_s)
        hanging = {request.route for request in self._open.values() if request.is_late}
        period = f"within {self._recover_within_s:g} s after {fault}"
        for route in sorted(missing):
            last = self._last_ended.get(route)
            if last is None and route not in hanging:
                self._record(UNANSWERED, route, f"got no call of {route.method} {period}")
                continue
            self.has_recovered = False
            error = last.error if last else "no answer"
            self._record(UNRECOVERED, route, f"{route.method} had no result {period} ({error})")
        await self._check_failed_keys(required, deadline, period)

    async def _check_failed_keys(self, required: set[_Route], deadline: float, period: str) -> None:
        self._failed_keys.begin_wait(required)
        await _until(lambda: not self._failed_keys.missing(), deadline - time.monotonic())
        for (member, method, key), error in self._failed_keys.end_wait().items():
            self.has_recovered = False
            text = f"{method} had no result for the key {key!r} {period} ({error})"
            self._record(UNRECOVERED, _Route(member, method), text)

    def _begin_wait(self) -> None:
        for request in self._open.values():
            request.counts = False
        for routes in (self._last_ended, self._answered, self._succeeded, self._refused):
            routes.clear()

    async def _wait(self, missing: Callable[[], set[_Route]], timeout_s: float) -> set[_Route]:
        """Direct calls to the missing routes. Return those that are missing after the timeout."""
        deadline = time.monotonic() + timeout_s
        try:
            while (routes := missing()) and time.monotonic() < deadline:
                self._awaited = routes
                await asyncio.sleep(POLL_S)
        finally:
            self._awaited = set()
        return routes

    def _counts(self, request: _Request) -> bool:
        if request.counts:
            return True
        # A write can precede the wait, because an isolation begins before its effect is seen.
        # A quick answer may then be from before the links were cut.
        operation = request.operation
        since, is_isolated = self._last_change(operation.node)
        return is_isolated and operation.may_write and request.is_late and operation.start > since

    def _last_change(self, member: str) -> tuple[int, bool]:
        """Return when a fault of a member last began or ended, and whether a partition began."""
        for event in reversed(self._recorder.fault_events):
            if member in event.target and event.phase != "effect" and event.effective:
                is_partition = event.kind.endswith(".partition") or event.kind == LOST_ANSWERS
                return event.t, event.phase == "start" and is_partition
        return 0, False

    def _routes(self, members: Sequence[str]) -> set[_Route]:
        return {_Route(member, method) for member in members for method in self._may_write}

    def _without_end(self, members: Sequence[str]) -> set[_Route]:
        return self._routes(members).difference(self._last_ended)

    def _record(self, kind: str, route: _Route, text: str) -> None:
        self._recorder.fault(kind, "end", [route.member], text, effective=False)


async def _until(condition: Callable[[], bool], timeout_s: float) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() >= deadline:
            return
        await asyncio.sleep(POLL_S)
