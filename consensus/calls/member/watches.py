"""Reruns watched queries: once for all equal watches, and within a share of the member's time.

Watches are equal if they have the same machine, query and arguments. They share work in two ways:

- Of those with the same last result, only the first waits for changes. The others wait for it, so a
  command that leaves the result unchanged wakes one task.
- Those with different last results share the next run while it waits for its turn. Otherwise,
  watchers of a busy machine would drift apart until each had its own runs.

Invariant: a watch only takes the result of a run that began after the watch asked for it. It could
have run the query itself at that moment. So the result is never older than its last one, even if
that came from another member, or if the query reads the clock or state outside the log.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import defaultdict
from functools import partial
from typing import Any, Final, NamedTuple
from weakref import WeakValueDictionary

import attrs

from consensus.calls.links import ANY_INDEX, Poll, ResultCursor, result_digest
from consensus.calls.member.wakeups import Signals
from consensus.calls.retries import ATTEMPT_S_MAX
from consensus.calls.wakeups import SignalKey
from consensus.machines.outcomes.results import EncodedResult
from consensus.machines.queries.table_watches import WatchedQuery
from consensus.member.node import Node
from consensus.types import Consistency

WATCH_TIME_SHARE: Final = 0.2
"""The part of a member's time that all watches together use to repeat their queries."""
ANSWER_S: Final = 0.0002
"""The estimated time to send a changed result and receive the next poll."""
CHARACTER_S: Final = 5e-9
"""The estimated additional time for each character of that result."""
CHEAP_S: Final = 0.002
"""Queries up to this time are of cost class 0. Each further class takes four times as long."""
COSTS_MAX: Final = 10_000
PAUSE_S_MIN: Final = 0.005
"""A watch skips a shorter pause. Its time still counts for the next watch of the queue."""
BURST_S: Final = 1.0
"""A shared result is sent without pauses until its queue has used the share of this much time."""


class WatchAnswer(NamedTuple):
    """The result of a watched query."""

    result: Any
    cursor: ResultCursor


class _Run(NamedTuple):
    number: int
    """A run that began later has a higher number."""
    answer: WatchAnswer
    watched: WatchedQuery


@attrs.define
class _Shared:
    """The latest run for several watches. The watch that holds ``turn`` may replace it."""

    turn: asyncio.Lock = attrs.Factory(asyncio.Lock)
    run: _Run | None = None


@attrs.define
class _WatchQueue:
    """Watches that take turns: those of one machine and one cost class."""

    turn: asyncio.Lock = attrs.Factory(asyncio.Lock)
    next_query_s: float = 0.0


class Watches:
    """The watches of one member, except for those with the rules ``SIGNALLED`` and ``IN_LINE``.

    The busy queues divide ``WATCH_TIME_SHARE`` equally. An expensive watch therefore delays neither
    the cheap watches nor those of other machines, such as the waiters for a lock.
    """

    def __init__(self, signals: Signals) -> None:
        self._signals = signals
        self._queues: defaultdict[tuple[str, int], _WatchQueue] = defaultdict(_WatchQueue)
        self._cost_classes: dict[int, int] = {}
        """By the hash of a query that was not cheap when it last ran."""
        self._runs_begun = 0
        self._by_query = WeakValueDictionary[tuple[Node, bytes], _Shared]()
        self._by_result = WeakValueDictionary[tuple[Node, bytes, str], _Shared]()

    async def first_result(self, node: Node, poll: Poll) -> WatchAnswer:
        """Run the query immediately."""
        return (await self._run(node, poll)).answer

    async def next_result(
        self, node: Node, poll: Poll, last: ResultCursor, key: SignalKey | None
    ) -> WatchAnswer:
        """Wait for a result that differs from the last one, which this member must have reached.

        ``key`` is given if the query has the rule ``BY_KEY``.
        """
        if last.index_min == ANY_INDEX and key is None:  # it must not wait behind an equal watch
            answer = (await self._run_in_turn(node, poll)).answer
            if answer.cursor.digest != last.digest:
                return self._charged(poll, answer)
            last = answer.cursor
        asked = self._runs_begun
        equal = node, poll.addressed_request(), last.digest
        shared = self._by_result.setdefault(equal, _Shared())
        async with shared.turn:
            if shared.run is not None and shared.run.number > asked:
                await _pause(self._queue(poll).next_query_s - BURST_S)
            elif key is None:
                shared.run = await self._run_after_changes(node, poll, last)
            else:
                shared.run = await self._run_after_signals(node, poll, last, key)
            return self._charged(poll, shared.run.answer)

    def _charged(self, poll: Poll, answer: WatchAnswer) -> WatchAnswer:
        """Count the time for sending an answer, and return that answer."""
        text = answer.result.text if type(answer.result) is EncodedResult else answer.result
        self._charge(poll, ANSWER_S + (len(text) * CHARACTER_S if type(text) is str else 0))
        return answer

    async def _run_after_changes(self, node: Node, poll: Poll, last: ResultCursor) -> _Run:
        index = min(last.index_min, last.index_max)  # a wrong cursor must not stall equal watches
        while True:
            await node.group.wait_changed(poll.machine, index)
            run = await self._run_in_turn(node, poll)
            if run.answer.cursor.digest != last.digest:
                return run
            index = run.answer.cursor.index_min
            if node.visible_index() == index:
                await run.watched.sleep(partial(node.group.wait_changed, poll.machine), index)

    async def _run_after_signals(
        self, node: Node, poll: Poll, last: ResultCursor, key: SignalKey
    ) -> _Run:
        """The first run does not wait for a signal, because nobody listens between two polls."""
        with self._signals.listen(node, poll.machine, key) as woken:
            while (run := await self._run_in_turn(node, poll)).answer.cursor.digest == last.digest:
                await woken.wait()
                # The signal comes from a command whose batch is still being applied.
                await node.group.wait_changed(poll.machine, run.answer.cursor.index_min)
                woken.clear()
            return run

    async def _run_in_turn(self, node: Node, poll: Poll) -> _Run:
        asked = self._runs_begun
        shared = self._by_query.setdefault((node, poll.addressed_request()), _Shared())
        async with shared.turn:
            if shared.run is None or shared.run.number <= asked:
                queue = self._queue(poll)
                async with queue.turn:
                    await _pause(queue.next_query_s)
                shared.run = await self._run(node, poll)
            return shared.run

    async def _run(self, node: Node, poll: Poll) -> _Run:
        await node.queries.wait_open()
        number = self._runs_begun = self._runs_begun + 1
        request, began_s = poll.addressed_request(), _cpu_s(node)
        with WatchedQuery() as watched:
            answer = await run_query(node, request)
        cost_s = _cpu_s(node) - began_s
        self._classify(request, cost_s)
        if poll.waits:
            self._charge(poll, cost_s)
        return _Run(number, answer, watched)

    def _queue(self, poll: Poll) -> _WatchQueue:
        return self._queues[poll.machine, self._cost_classes.get(hash(poll.addressed_request()), 0)]

    def _classify(self, request: bytes, cost_s: float) -> None:
        self._cost_classes.pop(hash(request), None)
        if cost_s > CHEAP_S:
            if len(self._cost_classes) >= COSTS_MAX:
                del self._cost_classes[next(iter(self._cost_classes))]
            self._cost_classes[hash(request)] = math.ceil(math.log(cost_s / CHEAP_S, 4))

    def _charge(self, poll: Poll, cost_s: float) -> None:
        queue, now_s = self._queue(poll), time.monotonic()
        busy = sum(each is queue or each.next_query_s > now_s for each in self._queues.values())
        queue.next_query_s = max(queue.next_query_s, now_s) + busy * cost_s / WATCH_TIME_SHARE


async def _pause(until_s: float) -> None:
    if (pause_s := until_s - time.monotonic()) > PAUSE_S_MIN:
        await asyncio.sleep(pause_s)


def _cpu_s(node: Node) -> float:
    """Return the CPU time of the event loop, and of watched queries in the member's thread."""
    return time.thread_time() + node.queries.watched_cpu_s


async def run_query(node: Node, request: bytes) -> WatchAnswer:
    """Run a query on this member's state, outside the limit for watches."""
    index_min = node.group.machine.applied_index
    result = await node.query(request, Consistency.SERIALIZABLE, ATTEMPT_S_MAX)
    return WatchAnswer(result, ResultCursor(index_min, node.visible_index(), result_digest(result)))
