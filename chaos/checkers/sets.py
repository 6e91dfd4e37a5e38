"""Every acknowledged element of a set is in every later read, once (Jepsen's set-full checker).

An element is known once its ``add`` was acknowledged, or a read that returned it has ended. Every
read that starts later must return it. If a read lacks it and a later one has it, the read is stale;
if no later read has it, the element is lost.

The ``input`` of ``add`` is the element, the ``output`` of ``read`` the list of all elements.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from typing import Any, Final

from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import History, Operation, Outcome

CHECKER: Final = "set"
FINAL_READS: Final = "final-reads"

Element = Any


def check_set(history: History) -> CheckResult:
    """Check all elements; ``unknown`` if an acknowledged element was never read."""
    findings = Findings()
    adds = {op.input: op for op in history.operations if op.f == "add"}
    reads = sorted(
        (op for op in history.operations if op.f == "read" and op.outcome is Outcome.OK),
        key=lambda op: op.start,
    )
    witnesses = {element: op for element, op in adds.items() if op.outcome is Outcome.OK}
    returned = _check_reads(adds, reads, witnesses, findings)
    starts = [read.start for read in reads]
    contents = [frozenset(read.output) for read in reads]
    never_read = 0
    for element, witness in sorted(witnesses.items(), key=lambda item: item[1].last_time):
        later = bisect_right(starts, witness.last_time)
        if later == len(reads):
            never_read += element not in returned
            continue
        missing = [place for place in range(later, len(reads)) if element not in contents[place]]
        if missing:
            again = (read for read in reads[missing[-1] + 1 :] if element in read.output)
            _add_missing(
                element, witness, reads[missing[0]], reads[missing[-1]], next(again, None), findings
            )
    if never_read and not findings.counts:
        reason = f"no later read covers {never_read} acknowledged elements"
        return findings.undecided(CHECKER, reason)
    return findings.decided_if(CHECKER, reads, "no read of the set succeeded")


def check_final_reads(history: History) -> CheckResult:
    """Check that each acknowledged element is in some member's final read. Reads may be stale."""
    findings = Findings()
    adds = {op.input: op for op in history.operations if op.f == "add"}
    reads = [op for op in history.operations if op.f == "read" and op.outcome is Outcome.OK]
    _check_reads(adds, reads, {}, findings)
    acknowledged = [add for add in adds.values() if add.outcome is Outcome.OK]
    last_write = max((add.last_time for add in acknowledged), default=0)
    final_reads = {read.node: read for read in reads if read.start > last_write}
    kept = {element for read in final_reads.values() for element in read.output}
    lost = [add for add in acknowledged if add.input not in kept]
    unread = sorted({read.node for read in reads} - final_reads.keys())
    if not final_reads or (lost and unread):
        reason = f"there is no final read of {', '.join(unread) or 'any member'}"
        return findings.undecided(FINAL_READS, reason)
    for add in lost:
        text = f"{add.input!r} was acknowledged by {add.node}, and no member's final read has it"
        findings.add(Kind.LOST_ELEMENT, text, (add.id, *(read.id for read in final_reads.values())))
    return findings.result(FINAL_READS)


def _check_reads(
    adds: dict[Element, Operation],
    reads: list[Operation],
    witnesses: dict[Element, Operation],
    findings: Findings,
) -> set[Element]:
    """Check what the reads returned, and return it.

    ``witnesses`` gets, for each element, the operation that ended first of its ``add`` and reads.
    """
    returned: set[Element] = set()
    for read in reads:
        for element, count in Counter(read.output).items():
            if count > 1:
                text = f"read {read.id} returned {element!r} {count} times"
                findings.add(Kind.DUPLICATE_ELEMENT, text, (read.id,))
            if element not in witnesses or read.last_time < witnesses[element].last_time:
                witnesses[element] = read
            if element in returned:
                continue
            returned.add(element)
            add = adds.get(element)
            if add is None:
                text = f"read {read.id} returned {element!r}, which was never added"
                findings.add(Kind.READ_OF_NOTHING, text, (read.id,))
            elif add.outcome is Outcome.FAIL:
                text = f"adding {element!r} was reported as failed, but read {read.id} returned it"
                findings.add(Kind.FAILED_WRITE_APPLIED, text, (add.id, read.id))
    return returned


def _add_missing(
    element: Element,
    witness: Operation,
    first: Operation,
    last: Operation,
    again: Operation | None,
    findings: Findings,
) -> None:
    """Report an element that the reads from ``first`` to ``last`` lack."""
    verb = "acknowledged" if witness.f == "add" else "returned"
    text = (
        f"{element!r} was {verb} by operation {witness.id} before read {first.id} of {first.node} "
        "started, which lacks it"
    )
    if again is None:
        text += f"; so do all reads from {last.id} on"
        findings.add(Kind.LOST_ELEMENT, text, (witness.id, first.id))
    else:
        text += f"; read {again.id} returned it again"
        findings.add(Kind.STALE_READ, text, (witness.id, first.id, again.id))
