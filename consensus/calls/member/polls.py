"""The member's side of watches, events and status changes.

A subscriber asks for what follows its cursor, and the member answers when there is something. The
member keeps nothing between two such polls, so a slow subscriber costs it nothing, and any other
member can continue.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import time
from collections import defaultdict
from functools import partial
from typing import Any, Final

import attrs

from consensus.calls.links import Poll, PollResult, result_digest
from consensus.calls.member.wakeups import Line, Signals, rule_of
from consensus.calls.retries import ATTEMPT_S_MAX
from consensus.calls.wakeups import SIGNALLED
from consensus.errors import EventsCompacted, Halted, Stopped
from consensus.group.events import requests as consumers
from consensus.group.node import Node
from consensus.machines.outcomes.results import EncodedResult
from consensus.machines.queries.table_watches import WatchedQuery
from consensus.types import Consistency

WATCH_TIME_SHARE: Final = 0.2
"""The part of a member's time that all watches together use to repeat their queries."""
ANSWER_S: Final = 0.0002
"""The estimated time to send a changed result and receive the next poll."""
CHEAP_S: Final = 0.002
"""Queries up to this time are of cost class 0. Each further class takes four times as long."""
COSTS_MAX: Final = 10_000


@attrs.define
class _WatchQueue:
    """Watches that take turns: those of one machine and one cost class."""

    turn: asyncio.Lock = attrs.Factory(asyncio.Lock)
    next_query_s: float = 0.0


class Polls:
    """Answers the polls of one member.

    The busy queues divide ``WATCH_TIME_SHARE`` equally. An expensive watch therefore delays neither
    the cheap watches nor those of other machines, such as the waiters for a lock.
    """

    def __init__(self) -> None:
        self._queues: defaultdict[tuple[str, int], _WatchQueue] = defaultdict(_WatchQueue)
        self._cost_classes: dict[int, int] = {}
        """By the hash of a query that was not cheap when it last ran."""
        self._signals = Signals()
        self._lines: defaultdict[str, Line] = defaultdict(Line)

    async def answer(self, node: Node, poll: Poll, timeout_s: float) -> PollResult:
        """Return what follows the cursor; ``timeout_s`` limits only the first poll."""
        if poll.linearizable and not poll.waits:
            node.group.check_can_catch_up()
            await node.read_index(timeout_s)
        if poll.kind == "query":
            return await self._changed_result(node, poll, timeout_s)
        if poll.kind == "events":
            node.check_state()
            return await _next_events(node, poll, timeout_s)
        if poll.kind == "consumer":
            node.check_state()
            return await _answer_consumer(node, poll), "consumer"
        return await _changed_status(node, poll)

    async def _changed_result(self, node: Node, poll: Poll, timeout_s: float) -> PollResult:
        """The cursor has a lower and an upper bound of the last result's index, and its digest."""
        request = poll.addressed_request()
        before, after, seen = poll.cursor or (0, 0, "")
        # The last result may come from a member that was ahead of this one, or from a part of a
        # batch. If the whole group is behind that result, the group was restored from a backup.
        if node.status().applied_index < after:
            if node.visible_index() >= after:
                await node.wait_applied(after)
            elif await node.read_index(timeout_s) < after:
                before = -1
        if poll.waits and (found := rule_of(node, poll.machine, poll.request)):
            if found[0] != SIGNALLED:
                return await self._result_in_line(node, poll.machine, request)
            with self._signals.listen(node, poll.machine, found[1]) as woken:
                while (answer := await _run_query(node, request))[1][2] == seen:
                    await woken.wait()
                    woken.clear()
                return answer
        while True:
            if poll.waits:
                await node.group.wait_changed(poll.machine, before)
                await self._wait_for_turn(poll.machine, request)
            await node.queries.wait_open()
            began_s = _cpu_s(node)
            with WatchedQuery() as watched:
                answer = await _run_query(node, request)
            before, _, digest = answer[1]
            cost_s = _cpu_s(node) - began_s + (ANSWER_S if digest != seen else 0)
            cost_class = self._classify(request, cost_s)
            if poll.waits:
                self._charge(self._queues[poll.machine, cost_class], cost_s)
            if digest != seen:
                return answer
            if poll.waits and node.visible_index() == before:
                await watched.sleep(partial(node.group.wait_changed, poll.machine), before)

    async def _result_in_line(self, node: Node, machine: str, request: bytes) -> PollResult:
        line = self._lines[machine]
        async with line.turn:
            while True:
                (result,), (before, _, _) = answer = await _run_query(node, request)
                if type(result) is not EncodedResult or line.admits(*json.loads(*result.values())):
                    return answer
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(line.left_s()):
                        await node.group.wait_changed(machine, before)

    async def _wait_for_turn(self, machine: str, request: bytes) -> None:
        queue = self._queues[machine, self._cost_classes.get(hash(request), 0)]
        async with queue.turn:
            if (pause_s := queue.next_query_s - time.monotonic()) > 0.005:
                await asyncio.sleep(pause_s)

    def _classify(self, request: bytes, cost_s: float) -> int:
        self._cost_classes.pop(hash(request), None)
        if cost_s <= CHEAP_S:
            return 0
        if len(self._cost_classes) >= COSTS_MAX:
            del self._cost_classes[next(iter(self._cost_classes))]
        found = self._cost_classes[hash(request)] = math.ceil(math.log(cost_s / CHEAP_S, 4))
        return found

    def _charge(self, queue: _WatchQueue, cost_s: float) -> None:
        now_s = time.monotonic()
        busy = sum(each is queue or each.next_query_s > now_s for each in self._queues.values())
        queue.next_query_s = max(queue.next_query_s, now_s) + busy * cost_s / WATCH_TIME_SHARE


def _cpu_s(node: Node) -> float:
    """Return the CPU time of the event loop, and of watched queries in the member's thread."""
    return time.thread_time() + node.queries.watched_cpu_s


async def _run_query(node: Node, request: bytes) -> PollResult:
    before = node.group.machine.applied_index
    result = await node.query(request, Consistency.SERIALIZABLE, ATTEMPT_S_MAX)
    return [result], [before, node.visible_index(), result_digest(result)]


async def _answer_consumer(node: Node, poll: Poll) -> list[Any]:
    """The request is a JSON list: what is asked, and its arguments."""
    asked, *arguments = json.loads(poll.request)
    if asked == "events":
        return await consumers.next_events(node, poll.machine, *arguments)
    if asked == "judged events":
        return await consumers.next_judged_events(node, poll.machine, *arguments)
    if asked == "free":
        await consumers.wait_until_free(node, poll.machine, *arguments)
    return [consumers.describe(node, poll.machine)]


async def _next_events(node: Node, poll: Poll, timeout_s: float) -> PollResult:
    """The cursor is the position of the last event, or None for the present."""
    after = node.group.event_position() if poll.cursor is None else poll.cursor
    if after > node.group.event_position() and (poll.waits or poll.linearizable):
        await node.read_index(timeout_s)  # another member may have been further
        if after > node.group.event_position():
            raise EventsCompacted(
                f"the group has not reached position {after}: it is another group, or was restored "
                "or recovered without its last commands. Subscribe again, then read the state"
            )
    if after == 0 and not node.group.events(poll.machine, 0, 1):
        after = node.group.event_position()  # from now on a gap is an error
    index, limit = node.group.machine.applied_index, consumers.EVENTS_PER_POLL
    while not (events := node.group.events(poll.machine, after, limit)) and poll.waits:
        index = await node.group.wait_changed(poll.machine, index)
    return events, events[-1][0] if events else after


async def _changed_status(node: Node, poll: Poll) -> PollResult:
    """The cursor is the last status."""

    async def engine_changed() -> dict[str, Any]:
        async for _ in node.watch_status():
            if (seen := await _describe(node, poll.cursor)) != poll.cursor:
                return seen  # it may change back before this task has ended
        raise Stopped("the node was stopped")

    status = await _describe(node, poll.cursor)
    if status == poll.cursor:
        if status["halted"]:
            raise Halted(status["halted"])
        changed = asyncio.create_task(engine_changed())
        halted = asyncio.create_task(node.wait_halted())
        try:
            await asyncio.wait([changed, halted], return_when=asyncio.FIRST_COMPLETED)
        finally:
            changed.cancel()
            halted.cancel()
            await asyncio.gather(changed, halted, return_exceptions=True)
        status = await _describe(node, poll.cursor) if node.is_halted() else changed.result()
    return [status], status


async def _describe(node: Node, previous: dict[str, Any] | None) -> dict[str, Any]:
    name = node.engine.node_id
    if node.is_halted():  # its engine may be stopped
        known = previous or {"term": 0, "members": {}, "learners": []}
        return {**known, "member": name, "leader": None, "halted": await node.wait_halted()}
    engine = node.status().engine
    return {
        "member": name,
        "leader": engine.leader,
        "term": engine.term,
        "members": {each.id: each.address for each in engine.members},
        "learners": [each.id for each in engine.members if each.learner],
        "halted": "",
    }
