"""Explicit-state model checking: visits every reachable state of a small cluster once.

A state has three members and the messages in flight. Any event that the scope's budgets allow may
come next: a message is delivered (so messages are reordered), delivered and kept (duplicated), or
lost; a member's time passes, it proposes, reads, crashes, or crashes in the middle of any of these.
Visited states are recognized by a 64-bit hash of their canonical form; among a million states the
probability of a collision is 1 in 30 million. Members are interchangeable, so only the first one
can have the first event.

The newest waiting state is visited next, and sometimes a random one (the same in every process), so
that a search that is stopped early was deep and broad.
"""

from __future__ import annotations

import marshal
import math
import random
import time
from collections.abc import Iterator
from hashlib import blake2b
from typing import Any, Final

import attrs

from chaos.sim.invariants import Violation
from chaos.sim.modelcheck.history import History
from chaos.sim.modelcheck.member import MemberState, Step, run_event, start
from chaos.sim.trace import describe
from consensus.raft.configuration import Configuration
from consensus.raft.invariants import InvariantViolated
from consensus.raft.messages import AnyMessage, SnapshotMeta
from consensus.raft.ready import HardState
from consensus.types import NodeId

NAMES: Final[tuple[NodeId, ...]] = ("n1", "n2", "n3")
RANDOM_SHARE: Final = 0.1
"""Probability that the next state is a random one."""
CLOCK_EVERY: Final = 256
"""The time limit is checked once in so many states."""


@attrs.frozen(slots=True, kw_only=True)
class Scope:
    """The initial state of a search, and budgets that limit its size.

    Args:
        name: for the command line.
        led: whether the first member initially leads term 1, known to all; otherwise there is no
            leader.
        pre_vote: whether members ask for votes before they increase the term.
        slow_disks: whether other events may come between a write and its sync.
        terms: greatest term.
        ticks, proposals, forwards, reads, crashes, duplicates, losses: how often each may happen.
        in_flight_max: messages in flight; further ones are lost.
    """

    name: str
    led: bool = False
    pre_vote: bool = True
    slow_disks: bool = False
    terms: int = 2
    ticks: int = 4
    proposals: int = 0
    reads: int = 0
    crashes: int = 0
    duplicates: int = 0
    losses: int = 0
    forwards: int = 0
    in_flight_max: int = 6


SCOPES: Final = (
    Scope(name="elections", crashes=1, duplicates=1, in_flight_max=4),
    Scope(name="votes", pre_vote=False, terms=3, crashes=1, duplicates=1, losses=1),
    Scope(name="replication", led=True, ticks=2, proposals=2, crashes=1, duplicates=1, losses=1),
    Scope(
        name="repair",
        led=True,
        pre_vote=False,
        terms=3,
        ticks=6,
        proposals=2,
        crashes=1,
        losses=1,
        in_flight_max=4,
    ),
    Scope(
        name="reads",
        led=True,
        pre_vote=False,
        terms=3,
        ticks=5,
        proposals=1,
        reads=1,
        in_flight_max=4,
    ),
    Scope(name="forwarding", led=True, ticks=0, forwards=1, reads=1),
    Scope(
        name="succession",
        led=True,
        pre_vote=False,
        terms=3,
        ticks=5,
        forwards=1,
        reads=1,
        crashes=1,
        in_flight_max=4,
    ),
    Scope(name="syncs", led=True, slow_disks=True, ticks=0, proposals=1, forwards=1, crashes=1),
    Scope(name="synced-reads", led=True, slow_disks=True, ticks=0, forwards=1, reads=1, crashes=1),
    Scope(
        name="stalls",
        led=True,
        slow_disks=True,
        pre_vote=False,
        terms=3,
        ticks=5,
        proposals=1,
        forwards=1,
        crashes=1,
        in_flight_max=4,
    ),
)

_TICK, _PROPOSE, _READ, _CRASH, _DUPLICATE, _LOSE, _FORWARD = range(7)
"""Positions in a state's budgets."""
_State = tuple[tuple[int, ...], tuple[int, ...], tuple[int, ...], int]
"""Numbers of the members' states, numbers of the messages in flight, budgets, and the history's
number."""
_Path = tuple[Any, str] | None


@attrs.define(slots=True)
class SearchResult:
    """The result of a search.

    Args:
        states: number of distinct states.
        transitions: number of events that led from one to another.
        depth: greatest number of events from the initial state.
        steps: number of distinct steps of a member.
        complete: whether all reachable states were visited.
        path: the events that lead to the violation.
    """

    scope: str
    states: int = 0
    transitions: int = 0
    depth: int = 0
    steps: int = 0
    seconds: float = 0.0
    complete: bool = False
    violation: str = ""
    path: list[str] = attrs.field(factory=list)


class _Numbering[T]:
    """Numbers distinct values, so that states are small tuples of numbers."""

    def __init__(self) -> None:
        self.values: list[T] = []
        self._numbers: dict[Any, int] = {}

    def number_of(self, value: T, key: Any) -> int:
        """Return the number of a value; values with equal keys have the same one."""
        number = self._numbers.setdefault(key, len(self.values))
        if number == len(self.values):
            self.values.append(value)
        return number


class Search:
    """The search of one scope."""

    def __init__(self, scope: Scope) -> None:
        self._scope = scope
        self._base = SnapshotMeta(0, 0, Configuration.of(NAMES))
        self._members: _Numbering[MemberState] = _Numbering()
        self._messages: _Numbering[AnyMessage] = _Numbering()
        self._histories: _Numbering[History] = _Numbering()
        self._steps: dict[tuple[int, str, int, bool], tuple[int, tuple[int, ...], Step]] = {}

    def run(self, states_max: int, time_limit_s: float | None = None) -> SearchResult:
        """Visit states until all, ``states_max`` of them, or the time limit is reached."""
        began = time.monotonic()
        deadline = began + (math.inf if time_limit_s is None else time_limit_s)
        visited = 0
        result = SearchResult(self._scope.name)
        try:
            initial = self._initial_state()
        except _Violated as violated:
            result.violation, result.path = violated.text, [violated.event]
            return result
        prng = random.Random(0)
        seen = {_hash(initial)}
        waiting: list[tuple[_State, _Path, int]] = [(initial, None, 0)]
        result.states = 1
        while waiting:
            if prng.random() < RANDOM_SHARE:
                chosen = prng.randrange(len(waiting))
                waiting[chosen], waiting[-1] = waiting[-1], waiting[chosen]
            state, path, depth = waiting.pop()
            result.depth = max(result.depth, depth)
            try:
                for event, successor in self._successors(state):
                    result.transitions += 1
                    digest = _hash(successor)
                    if digest not in seen:
                        seen.add(digest)
                        waiting.append((successor, (path, event), depth + 1))
            except _Violated as violated:
                result.violation = violated.text
                result.path = [*_events(path), violated.event]
                break
            result.states = len(seen)
            visited += 1
            if result.states >= states_max or (
                visited % CLOCK_EVERY == 0 and time.monotonic() >= deadline
            ):
                break
        result.complete = not waiting and not result.violation
        result.steps = len(self._steps)
        result.seconds = time.monotonic() - began
        return result

    def _initial_state(self) -> _State:
        scope = self._scope
        members = []
        for name in NAMES:
            member = start(name, self._base, (HardState(), ()), pre_vote=scope.pre_vote)
            members.append(self._members.number_of(member, member.key))
        budgets = (
            *(scope.ticks, scope.proposals, scope.reads),
            *(scope.crashes, scope.duplicates, scope.losses, scope.forwards),
        )
        history = History()
        state: _State = (tuple(members), (), budgets, self._histories.number_of(history, history))
        if scope.led:
            for _ in range(2):  # the first member campaigns, and all messages arrive
                ((_, state),) = self._run(state, 0, "tick", -1, (), ())
            while (syncing := self._syncing(state)) or state[1]:
                if syncing:
                    ((_, state),) = self._run(state, syncing[0], "sync", -1, state[1], ())
                    continue
                message, *rest = state[1]
                receiver = NAMES.index(self._messages.values[message].receiver)
                ((_, state),) = self._run(state, receiver, "deliver", message, tuple(rest), ())
        return state

    def _syncing(self, state: _State) -> list[int]:
        """Return the positions of the members with writes in flight."""
        return [at for at, member in enumerate(state[0]) if self._members.values[member].unsynced]

    def _successors(self, state: _State) -> Iterator[tuple[str, _State]]:
        """Yield all states that one event leads to, each with a text about the event."""
        members, in_flight, budgets, history = state
        is_initial = not in_flight and not self._histories.values[history].begun
        for position in self._syncing(state):
            yield from self._run(state, position, "sync", -1, in_flight, ())
        for position, name in enumerate(NAMES[:1] if is_initial else NAMES):
            core = self._members.values[members[position]].core
            may_forward = core.leader not in (None, name)
            # Each event with its message, the messages that stay in flight, and the used budget.
            events: list[tuple[str, int, tuple[int, ...], tuple[int, ...]]] = [
                (kind, -1, in_flight, (budget,))
                for kind, budget, is_possible in (
                    ("tick", _TICK, True),
                    ("propose", _PROPOSE, core.is_leader),
                    ("forward", _FORWARD, may_forward),
                    ("read", _READ, True),
                )
                if budgets[budget] and is_possible
            ]
            for number, message in enumerate(in_flight):
                if self._messages.values[message].receiver == name:
                    rest = in_flight[:number] + in_flight[number + 1 :]
                    events.append(("deliver", message, rest, ()))
                    if budgets[_DUPLICATE]:
                        events.append(("deliver", message, in_flight, (_DUPLICATE,)))
                    if budgets[_LOSE]:
                        text = f"lost: {describe(self._messages.values[message])}"
                        yield text, (members, rest, _spend(budgets, (_LOSE,)), history)
            for kind, message, rest, costs in events:
                yield from self._run(state, position, kind, message, rest, costs)
                if budgets[_CRASH] and not self._scope.slow_disks:
                    yield from self._run(state, position, kind, message, rest, (*costs, _CRASH))
            if budgets[_CRASH]:
                yield from self._run(state, position, "crash", -1, in_flight, (_CRASH,))

    def _run(
        self,
        state: _State,
        position: int,
        kind: str,
        message: int,
        in_flight: tuple[int, ...],
        costs: tuple[int, ...],
    ) -> Iterator[tuple[str, _State]]:
        """Run an event at a member, unless it would exceed the greatest term.

        If it costs a crash, the member crashes before it syncs what the event made it write.
        """
        members, _, budgets, history = state
        crash = _CRASH in costs
        text = f"{NAMES[position]}: {kind}"
        if message >= 0:
            text = describe(self._messages.values[message])
        if crash and kind != "crash":
            text += f"; {NAMES[position]} crashes before it syncs"
        try:
            number, sent, step = self._step(members[position], kind, message, crash=crash)
            if step.state.core.term > self._scope.terms:
                return
            after = (*members[:position], number, *members[position + 1 :])
            states = [self._members.values[each] for each in after]
            new_history = self._histories.values[history].after(
                position, step, states, read_begins=kind == "read"
            )
        except (Violation, InvariantViolated) as error:
            raise _Violated(str(error), text) from error
        successor = (
            after,
            self._with_sent(in_flight, sent),
            _spend(budgets, costs) if costs else budgets,
            self._histories.number_of(new_history, new_history),
        )
        yield text, successor

    def _with_sent(self, in_flight: tuple[int, ...], sent: tuple[int, ...]) -> tuple[int, ...]:
        if not sent:
            return in_flight
        new = [number for number in dict.fromkeys(sent) if number not in in_flight]
        space = max(0, self._scope.in_flight_max - len(in_flight))
        return tuple(sorted((*in_flight, *new[:space])))

    def _step(
        self, member: int, kind: str, message: int, *, crash: bool
    ) -> tuple[int, tuple[int, ...], Step]:
        """Return the next state's number, the numbers of sent messages, and the step; cached."""
        key = (member, kind, message, crash)
        known = self._steps.get(key)
        if known is None:
            delivered = self._messages.values[message] if message >= 0 else None
            state = self._members.values[member]
            step = run_event(
                state, self._base, kind, delivered, crash=crash, slow_disk=self._scope.slow_disks
            )
            sent = tuple(
                self._messages.number_of(each, each)
                for each in step.sent
                if each.term <= self._scope.terms
            )
            number = self._members.number_of(step.state, step.state.key)
            known = self._steps[key] = (number, sent, step)
        return known


class _Violated(Exception):
    """An event violated an invariant."""

    def __init__(self, text: str, event: str) -> None:
        super().__init__(text)
        self.text = text
        self.event = event


def _spend(budgets: tuple[int, ...], costs: tuple[int, ...]) -> tuple[int, ...]:
    left = list(budgets)
    for position in costs:
        left[position] -= 1
    return tuple(left)


def _hash(state: _State) -> int:
    return int.from_bytes(blake2b(marshal.dumps(state, 2), digest_size=8).digest(), "big")


def _events(path: _Path) -> list[str]:
    events = []
    while path is not None:
        path, event = path
        events.append(event)
    return events[::-1]
