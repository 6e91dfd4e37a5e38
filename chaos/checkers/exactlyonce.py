"""Each acknowledged addition to a counter is applied exactly once.

All additions add 1, so each returns a different number, and the numbers give their order:

1. No two acknowledged additions return the same number.
2. An operation that starts after another has ended does not return a smaller number.
3. Every number up to the highest belongs to an acknowledged addition, or to one of unknown outcome
   that had started before a higher number was returned. Otherwise an addition was applied twice.

The ``output`` of ``add`` is its number, that of ``read`` the count.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from chaos.checkers.realtime import latest_before
from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import History, Operation, Outcome

CHECKER: Final = "exactly-once"


def check_exactly_once(history: History) -> CheckResult:
    """Check the three rules; ``unknown`` without a read."""
    findings = Findings()
    adds = [op for op in history.operations if op.f == "add"]
    known = [op for op in adds if op.outcome is Outcome.OK]
    reads = [op for op in history.operations if op.f == "read" and op.outcome is Outcome.OK]
    by_number: dict[int, Operation] = {}
    for add in known:
        if add.output < 1:
            text = f"addition {add.id} returned {add.output}, less than it added"
            findings.add(Kind.WRONG_READ, text, (add.id,))
        other = by_number.setdefault(add.output, add)
        if other is not add:
            text = f"additions {other.id} and {add.id} both returned {add.output}"
            findings.add(Kind.LOST_WRITE, text, (other.id, add.id))
    for earlier, operation in latest_before([*known, *reads], lambda op: int(op.output)):
        if operation.output < earlier.output + (operation.f == "add"):
            findings.add(
                Kind.STALE_READ if operation.f == "read" else Kind.LOST_WRITE,
                f"{earlier.f} {earlier.id} had returned {earlier.output} before {operation.f} "
                f"{operation.id} of {operation.node} started, which returned {operation.output}",
                (earlier.id, operation.id),
            )
    unknown = [op for op in adds if op.outcome is Outcome.UNKNOWN]
    _check_numbers(by_number, reads, unknown, findings)
    return findings.decided_if(CHECKER, reads, "no read of the counter succeeded")


def _check_numbers(
    by_number: dict[int, Operation],
    reads: Sequence[Operation],
    unknown: Sequence[Operation],
    findings: Findings,
) -> None:
    """Assign each number that no addition returned to an addition of unknown outcome."""
    answers = sorted([*by_number.values(), *reads], key=lambda op: -op.output)
    missing: list[tuple[int, int, Operation]] = []  # (assigned before, number, witness)
    position, earliest = 0, None
    for number in range(answers[0].output if answers else 0, 0, -1):
        # An operation that returned this number or a higher one ended after it was assigned.
        while position < len(answers) and answers[position].output >= number:
            if earliest is None or answers[position].last_time < earliest.last_time:
                earliest = answers[position]
            position += 1
        if number not in by_number and earliest is not None:
            missing.append((earliest.last_time, number, earliest))
    starts = sorted(op.start for op in unknown)
    used = 0
    for before, number, witness in sorted(missing, key=lambda entry: entry[:2]):
        if used < len(starts) and starts[used] <= before:
            used += 1
            continue
        text = (
            f"no addition returned {number}, but {witness.f} {witness.id} returned "
            f"{witness.output}: an addition was applied more than once"
        )
        findings.add(Kind.APPLIED_TWICE, text, (witness.id,))
