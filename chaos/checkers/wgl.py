"""Linearizability of any sequential model, by search; for results without revisions.

Wing and Gong's algorithm (1993) with the linked list and the cache of Lowe ("Testing for
linearizability", 2017): go through the calls by time, apply the first one that the model allows,
and remove it and its return from the list. At a return that is still in the list, undo the last
call. Pairs (applied operations, state) that were tried before are skipped. The problem is
NP-complete, so the number of steps is limited.

An operation of unknown outcome may be applied at any time after its start, or never.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from typing import Final, TypeVar

import attrs

from chaos.checkers.verdict import CheckResult, Findings, Kind, Verdict
from chaos.history.format import Operation, Outcome

CHECKER: Final = "wgl"
STEPS_MAX: Final = 2_000_000
"""Maximum number of model steps of a search."""

S = TypeVar("S", bound=Hashable)


Step = Callable[[S, Operation], S | None]
"""Returns the state after an operation, or None if its result is impossible in this state.

The result of an operation with an unknown outcome must be ignored.
"""


@attrs.define(slots=True, eq=False)
class _Entry:
    """A call or a return in the list."""

    operation: Operation | None
    is_return: bool
    bit: int
    match: _Entry | None = None
    before: _Entry | None = None
    after: _Entry | None = None


def check_wgl(
    operations: Sequence[Operation],
    initial: S,
    step: Step[S],
    per_key: bool = False,
    steps_max: int = STEPS_MAX,
    describe: Callable[[S, Operation], str] = lambda _, operation: f"operation {operation.id}",
) -> CheckResult:
    """Search for an order of ``operations`` that a model and real time allow.

    Args:
        operations: to explain; failed ones are ignored, because they had no effect.
        initial: the model's state before the first operation.
        step: the model.
        per_key: whether keys are independent, so that each has its own state and search.
        steps_max: limit of model steps for all keys together; ``unknown`` if it is reached.
        describe: returns a text for an operation that is impossible in a state.
    """
    findings = Findings()
    relevant = [
        operation
        for operation in operations
        if operation.outcome is Outcome.OK
        or (operation.outcome is Outcome.UNKNOWN and operation.may_write)
    ]
    groups: dict[str, list[Operation]] = {}
    for operation in relevant:
        groups.setdefault(operation.key if per_key else "", []).append(operation)
    undecided = False
    for key, group in sorted(groups.items()):
        verdict, steps, (state, blocked) = _search(group, initial, step, steps_max)
        steps_max -= steps
        if verdict is Verdict.UNKNOWN:
            undecided = True
        elif verdict is Verdict.VIOLATED:
            scope = f"{len(group)} operations"
            if per_key:
                scope += f" with the key {key!r}" if key else " without a key"
            text = f"the best order of the {scope} fails at {describe(state, blocked)}"
            findings.add(Kind.NOT_LINEARIZABLE, text, (blocked.id,))
    return findings.result(CHECKER, Verdict.UNKNOWN if undecided else Verdict.OK)


def _build(operations: Sequence[Operation]) -> _Entry:
    """Return the list of calls and returns by time; at equal times calls come first."""
    events: list[tuple[int, int, int, _Entry]] = []
    for number, operation in enumerate(operations):
        call = _Entry(operation, False, 1 << number)
        events.append((operation.start, 0, number, call))
        if operation.outcome is Outcome.OK:
            back = _Entry(operation, True, 1 << number)
            call.match = back
            events.append((operation.last_time, 1, number, back))
    events.sort(key=lambda event: event[:3])
    head = _Entry(None, False, 0)
    last = head
    for _, _, _, entry in events:
        last.after, entry.before = entry, last
        last = entry
    return head


def _remove(entry: _Entry) -> None:
    """Remove a call and its return from the list."""
    for one in (entry, entry.match):
        if one is not None:
            assert one.before is not None
            one.before.after = one.after
            if one.after is not None:
                one.after.before = one.before


def _restore(entry: _Entry) -> None:
    for one in (entry.match, entry):
        if one is not None:
            assert one.before is not None
            one.before.after = one
            if one.after is not None:
                one.after.before = one


def _search(
    operations: Sequence[Operation], state: S, step: Step[S], steps_max: int
) -> tuple[Verdict, int, tuple[S, Operation]]:
    """Return the verdict, the step count, and the state and operation at the deepest failure."""
    head = _build(operations)
    applied, required = 0, sum(op.outcome is Outcome.OK for op in operations)
    seen: set[tuple[int, S]] = set()
    undo: list[tuple[_Entry, S]] = []
    steps, deepest, furthest = 0, -1, (state, operations[0])
    entry = head.after
    while required:
        assert entry is not None and entry.operation is not None
        if not entry.is_return:
            if steps >= steps_max:
                return Verdict.UNKNOWN, steps, furthest
            steps += 1
            following = step(state, entry.operation)
            if following is not None and (applied | entry.bit, following) not in seen:
                seen.add((applied | entry.bit, following))
                undo.append((entry, state))
                state, applied = following, applied | entry.bit
                required -= entry.match is not None
                _remove(entry)
                entry = head.after
            else:
                entry = entry.after
            continue
        if len(undo) > deepest and entry.operation is not None:
            deepest, furthest = len(undo), (state, entry.operation)
        if not undo:
            return Verdict.VIOLATED, steps, furthest
        last, state = undo.pop()
        applied ^= last.bit
        required += last.match is not None
        _restore(last)
        entry = last.after
    return Verdict.OK, steps, furthest
