"""Selects the few operations that explain the first violation of a run.

These are the operations that the checker names, and the writes of the values that they read. The
events that each member stores around the revision complete them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import attrs

from chaos.checkers.verdict import Finding, Kind
from chaos.history.format import History, Operation, Outcome, WatchEvent
from chaos.report.causes import earliest_violation
from chaos.report.checks import Report
from chaos.report.timeline import Window

OPERATIONS_EXPLAINED_MAX: Final = 12
WRITES_BEFORE: Final = 5
UNKNOWN_BEFORE: Final = 4
REFUSED_BEFORE: Final = 2
REVISIONS_AROUND: Final = 2
"""Revisions shown before and after that of the finding."""

MARGIN_NS: Final = 50_000_000


@attrs.frozen(slots=True)
class MemberRow:
    """The event of each member at one revision, "" where there is none."""

    revision: int
    events: tuple[str, ...]
    differs: bool


@attrs.frozen(slots=True)
class Explanation:
    """A finding and its context.

    Args:
        operations: the evidence and its context, by start.
        evidence: ids of the operations that the finding names.
        members: names for the columns of ``rows``.
        rows: events of the members around the finding's revision.
        window: time from the first to the last of these operations; None if there are none.
    """

    checker: str
    finding: Finding
    operations: tuple[Operation, ...]
    evidence: frozenset[int]
    members: tuple[str, ...]
    rows: tuple[MemberRow, ...]
    window: Window | None


def first_violation(history: History, report: Report) -> Explanation | None:
    """Return the violation whose evidence was complete first, None if there is none."""
    violation = earliest_violation(history, report.results)
    if violation is None:
        return None
    finding = violation.finding
    evidence = violation.evidence[:OPERATIONS_EXPLAINED_MAX]
    context = _find_context(history.operations, evidence, finding.revision)
    if finding.kind is Kind.NOT_LINEARIZABLE and evidence:
        context += _preceding_writes(history.operations, evidence[0])
    chosen = list({operation.id: operation for operation in (*evidence, *context)}.values())
    operations = sorted(chosen[:OPERATIONS_EXPLAINED_MAX], key=lambda operation: operation.start)
    members, rows = _member_rows(history, finding.revision)
    return Explanation(
        violation.checker,
        finding,
        tuple(operations),
        frozenset(operation.id for operation in evidence),
        members,
        rows,
        _window(operations),
    )


def _find_context(
    operations: Sequence[Operation], evidence: Sequence[Operation], revision: int | None
) -> list[Operation]:
    """Return the writes of the values that were read, and the last writes up to ``revision``."""
    keys = {operation.key for operation in evidence}
    seen = {operation.seen for operation in evidence if operation.seen is not None}
    expected = {operation.expected for operation in evidence if operation.expected}
    last_writes: dict[str, Operation] = {}
    chosen = []
    for operation in operations:
        if operation.key not in keys or not operation.may_write:
            continue
        if operation.value in seen:
            chosen.append(operation)
        elif operation.wrote and operation.revision:
            if operation.revision in expected or operation.revision == revision:
                chosen.append(operation)
            last = last_writes.get(operation.key)
            newer = last is None or last.revision < operation.revision
            if revision is not None and operation.revision <= revision and newer:
                last_writes[operation.key] = operation
    return chosen + list(last_writes.values())


def _preceding_writes(operations: Sequence[Operation], last: Operation) -> list[Operation]:
    """Return the latest operations that may have changed the key before ``last`` ended.

    A write with an unknown outcome or a late answer can have begun long before its effect.
    """
    earlier = [op for op in operations if op.key == last.key and op.start < last.last_time]
    writes = [op for op in earlier if op.may_write]
    answered = [op for op in writes if op.outcome is Outcome.OK]
    answered.sort(key=lambda op: op.last_time)
    unknown = [op for op in writes if op.outcome is Outcome.UNKNOWN]
    refused = [op for op in writes if op.refused]
    return answered[-WRITES_BEFORE:] + unknown[-UNKNOWN_BEFORE:] + refused[-REFUSED_BEFORE:]


def _member_rows(
    history: History, revision: int | None
) -> tuple[tuple[str, ...], tuple[MemberRow, ...]]:
    if revision is None:
        return (), ()
    members = tuple(sorted(history.watches))
    columns = [_events_around(history.watches[member], revision) for member in members]
    rows = []
    for number in sorted({number for events in columns for number in events}):
        events = tuple(column.get(number, "") for column in columns)
        rows.append(MemberRow(number, events, len(set(events)) > 1))
    return members, tuple(rows)


def _events_around(events: Sequence[WatchEvent], revision: int) -> dict[int, str]:
    found: dict[int, list[str]] = {}
    for event in events:
        if abs(event.revision - revision) <= REVISIONS_AROUND:
            text = f"delete {event.key}" if event.value is None else f"{event.key}={event.value}"
            found.setdefault(event.revision, []).append(text)
    return {number: ", ".join(texts) for number, texts in found.items()}


def _window(operations: Sequence[Operation]) -> Window | None:
    if not operations:
        return None
    begin = min(operation.start for operation in operations)
    end = max(operation.last_time for operation in operations)
    margin = max(MARGIN_NS, (end - begin) // 4)
    return Window(begin - margin, end + margin)
