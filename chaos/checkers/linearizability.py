"""Strict serializability of registers in a store with revisions, in O(n log n).

Each write returns its own revision, and each answer the revision of the store that it used. So the
order of the operations is known, and three rules remain to be checked:

1. *One history.* Each revision belongs to one write.
2. *Results.* Each read and each compare-and-set matches the writes up to its revision.
3. *Real time.* If a ended before b started, then revision(a) <= revision(b), and < if b writes.

The rules are sufficient: order the operations by revision, a write before the reads of its
revision, and reads of one revision by their start. They are necessary for any store with etcd's
revisions.

A write of unknown outcome took effect if the store's own log has it, or, without a log, if a read
returned its value. Without a log, a revision that belongs to no write leaves the verdict
``unknown``.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from operator import attrgetter

import attrs

from chaos.checkers.realtime import check_real_time
from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import History, Operation, Outcome, WatchEvent

CHECKER = "linearizability"
REGISTER = frozenset({"put", "get", "cas"})
"""The operations that this checker knows."""


@attrs.frozen(slots=True)
class _KeyLog:
    """The writes of one key, by revision."""

    revisions: list[int]
    values: list[str | None]

    def before(self, position: int) -> tuple[str | None, int]:
        """Return value and modification revision after the write at ``position`` (-1: none)."""
        value = self.values[position] if position >= 0 else None
        return value, self.revisions[position] if value is not None else 0


class _Table:
    """All known writes."""

    def __init__(self, events: Iterable[WatchEvent]) -> None:
        self.keys: dict[str, dict[int, str | None]] = {}
        self.revisions: set[int] = set()
        self.revision_of: dict[str, int] = {}
        for event in events:
            self.add(event.key, event.revision, event.value)

    def add(self, key: str, revision: int, value: str | None) -> None:
        self.keys.setdefault(key, {})[revision] = value
        self.revisions.add(revision)
        if value is not None:
            self.revision_of[value] = revision

    def describe(self, revision: int) -> str:
        return ", ".join(
            f"{key}={values[revision]!r}"
            for key, values in sorted(self.keys.items())
            if revision in values
        )

    def logs(self) -> dict[str, _KeyLog]:
        ordered = {}
        for key, values in self.keys.items():
            revisions = sorted(values)
            ordered[key] = _KeyLog(revisions, [values[revision] for revision in revisions])
        return ordered


def check_linearizability(
    operations: Sequence[Operation], log: Sequence[WatchEvent] | None = None, base_revision: int = 1
) -> CheckResult:
    """Check puts, gets and compare-and-sets.

    Args:
        operations: in any order; written values are unique.
        log: all events after ``base_revision``, from the store itself; None if not available.
        base_revision: the store's revision before the first operation, when it had no keys.

    Returns:
        ``violated``, ``ok``, or, without a log, ``unknown`` if missing revisions may be writes of
        unknown outcome.
    """
    findings = Findings()
    table = _Table(log or ())
    known = [operation for operation in operations if operation.outcome is Outcome.OK]
    _add_acknowledged(known, table, findings)
    resolved = _resolve_unknown(operations, known, table, findings, has_log=log is not None)
    missing = _find_missing(operations, table, base_revision)
    unresolved = -len(resolved) + sum(
        operation.outcome is Outcome.UNKNOWN and operation.may_write for operation in operations
    )
    if missing and (log is not None or len(missing) > unresolved):
        text = f"{len(missing)} revisions belong to no write; the first is {min(missing)}"
        findings.add(Kind.REVISION_GAP, text, (), min(missing))
        missing = set()
    effective = known + resolved
    _check_results(effective, table.logs(), missing, findings)
    check_real_time(effective, findings)
    reason = f"there is no log, and {len(missing)} revisions may be writes of unknown outcome"
    return findings.decided_if(CHECKER, not missing, reason)


def check_revisions(history: History) -> CheckResult:
    """Check the operations on registers of a history.

    ``unknown`` without a log if there were other writes, whose revisions would seem to be missing.
    """
    operations = [operation for operation in history.operations if operation.f in REGISTER]
    others = any(
        op.may_write and op.f not in REGISTER and op.f != "compact"
        for op in history.operations
        if op.outcome is not Outcome.FAIL
    )
    if history.log is None and others:
        reason = "there is no complete log, and not all writes are on registers"
        return Findings().undecided(CHECKER, reason)
    return check_linearizability(operations, history.log, history.base_revision)


def _add_acknowledged(known: Sequence[Operation], table: _Table, findings: Findings) -> None:
    """Add each acknowledged write to the table, and compare it with the log."""
    owners: dict[int, Operation] = {}
    revision_of, revisions = table.revision_of, table.revisions
    for operation in known:
        value = operation.value
        if value is None or (operation.f != "put" and not operation.applied):
            continue
        revision = operation.revision
        other = owners.setdefault(revision, operation)
        stored_at = revision_of.get(value)
        kind, evidence = Kind.DUPLICATE_REVISION, [operation.id]
        if other is not operation:
            text = f"{other.value!r} and {value!r} were both acknowledged at revision {revision}"
            evidence = [other.id, operation.id]
        elif stored_at is not None and stored_at != revision:
            kind = Kind.MOVED_WRITE
            text = f"{value!r} was acknowledged at revision {revision} but stored at {stored_at}"
        elif stored_at is None and revision in revisions:
            text = (
                f"{value!r} was acknowledged at revision {revision}, where the store's log has "
                f"{table.describe(revision)}"
            )
        elif stored_at is None:
            table.add(operation.key, revision, value)
            continue
        elif table.keys.get(operation.key, {}).get(revision) != value:
            kind = Kind.MOVED_WRITE
            text = (
                f"{value!r} was written to {operation.key} but stored as {table.describe(revision)}"
            )
        else:
            continue
        findings.add(kind, text, evidence, revision)


def _resolve_unknown(
    operations: Sequence[Operation],
    known: Sequence[Operation],
    table: _Table,
    findings: Findings,
    has_log: bool,
) -> list[Operation]:
    """Return the writes without an acknowledgement that took effect, with their revisions."""
    uncertain = {
        operation.value: operation
        for operation in operations
        if operation.outcome is not Outcome.OK and operation.may_write
    }
    readers: dict[str, Operation] = {}
    if not has_log and uncertain:
        for read in known:
            if read.seen is not None and read.seen in uncertain:
                readers.setdefault(read.seen, read)
    resolved = []
    for value, write in uncertain.items():
        reader = readers.get(value or "")
        revision = reader.seen_revision if reader else table.revision_of.get(value or "")
        if revision is None:
            continue
        evidence = (write.id,) if reader is None else (write.id, reader.id)
        if write.outcome is Outcome.FAIL:
            text = f"{value!r} was reported as not applied but stored at revision {revision}"
            findings.add(Kind.FAILED_WRITE_APPLIED, text, evidence, revision)
        if reader is not None and revision in table.revisions:
            text = (
                f"{value!r} was read at revision {revision}, which belongs to "
                f"{table.describe(revision)}"
            )
            findings.add(Kind.DUPLICATE_REVISION, text, evidence, revision)
        elif reader is not None:
            table.add(write.key, revision, value)
        resolved.append(
            attrs.evolve(write, outcome=Outcome.OK, end=None, revision=revision, applied=True)
        )
    return resolved


def _find_missing(operations: Sequence[Operation], table: _Table, base_revision: int) -> set[int]:
    answered = max(map(attrgetter("revision"), operations), default=base_revision)
    newest = max(answered, max(table.revisions, default=base_revision))
    return set(range(base_revision + 1, newest + 1)) - table.revisions


def _check_results(
    operations: Sequence[Operation], logs: dict[str, _KeyLog], missing: set[int], findings: Findings
) -> None:
    """Compare what gets and compare-and-sets returned with the log of their key."""
    empty = _KeyLog([], [])
    for operation in operations:
        f = operation.f
        if f == "put":
            continue
        log = logs.get(operation.key, empty)
        revision = operation.revision
        position = bisect_right(log.revisions, revision) - 1
        if f == "cas" and operation.applied:
            if position >= 0 and log.revisions[position] == revision:
                position -= 1
            _, modified = log.before(position)
            if modified == operation.expected or operation.expected in missing:
                continue
            kind = Kind.CAS_WRONGLY_APPLIED
            text = (
                f"{operation.key} was modified at {modified} before revision {revision}, but a "
                f"compare-and-set that expected {operation.expected} was applied"
            )
        else:
            value, modified = log.before(position)
            if operation.seen != value or operation.seen_revision != modified:
                never = operation.seen is not None and operation.seen not in log.values
                kind = Kind.READ_OF_NOTHING if never else Kind.WRONG_READ
                text = (
                    f"at revision {revision} {operation.key} is {value!r} (modified at {modified}),"
                    f" but {operation.seen!r} (modified at {operation.seen_revision}) was read"
                )
            elif f == "cas" and modified == operation.expected:
                kind = Kind.CAS_WRONGLY_REFUSED
                text = (
                    f"{operation.key} was modified at {modified} as of revision {revision}, as the "
                    "compare-and-set expected, but it was refused"
                )
            else:
                continue
        findings.add(kind, text, (operation.id,), revision)
