"""Checks of every run: it tested something, and the cluster recovered after the faults."""

from __future__ import annotations

import statistics
from typing import Final

import attrs

from chaos.checkers.achieved import achieved_faults, achieved_load
from chaos.checkers.verdict import CheckResult, Findings, Kind, Verdict
from chaos.history.counts import count_methods
from chaos.history.format import (
    HEAL,
    INTERRUPTED,
    LISTED,
    PLAIN_JSON,
    REMOVED,
    UNANSWERED,
    UNRECOVERED,
    History,
    Outcome,
)

CHECKER: Final = "assumptions"


@attrs.frozen(slots=True)
class LoadFloor:
    """The minimum load that a run must achieve to be valid.

    Args:
        ok_per_s: successful operations per second, averaged over the whole history.
        writes: successful writes in the history. A refused compare-and-set does not count.
        reads: successful reads in the history.
    """

    ok_per_s: float = 10.0
    writes: int = 10
    reads: int = 10
    rate_applies: bool = True
    """False if clients wait for each other, so that the requested rate is only an upper limit."""


def check_assumptions(
    history: History, floor: LoadFloor, *, refusals_count: bool = True
) -> CheckResult:
    """Return ``invalid`` if the history is malformed, or the run has tested too little.

    Args:
        refusals_count: whether a refused request tests its method. No model checks the refusals
            that the workload of a program declares, so they do not count.
    """
    findings = Findings()
    _check_well_formed(history, findings)
    _check_methods(history, findings, refusals_count)
    # If no call has run, their errors are the explanation, and not a slow host.
    if not history.operations or any(op.outcome is not Outcome.FAIL for op in history.operations):
        _check_load(history, floor, findings)
        _check_shares(history, findings)
    for fault in history.faults:
        if fault.phase == "effect" and not fault.effective:
            text = f"{fault.kind} of {', '.join(fault.target)}: {fault.evidence or 'no effect'}"
            findings.add(Kind.FAULT_WITHOUT_EFFECT, text)
        elif fault.kind == UNANSWERED:
            findings.note(Kind.UNANSWERED, f"{', '.join(fault.target)} {fault.evidence}")
    if history.header.get("faults_expected", False) and not achieved_faults(history).count:
        findings.add(Kind.FAULT_WITHOUT_EFFECT, "the run ended before any fault started")
    result = findings.result(CHECKER)
    if result.verdict is Verdict.VIOLATED:
        return attrs.evolve(result, verdict=Verdict.INVALID)
    return result


def check_recovery(history: History) -> CheckResult:
    """Check that every member and the clients' operations worked again after the faults ended."""
    findings = Findings()
    for fault in history.faults:
        if fault.kind in (HEAL, UNRECOVERED) and not fault.effective:
            findings.add(Kind.NOT_RECOVERED, f"{', '.join(fault.target)}: {fault.evidence}")
    heals = [fault for fault in history.faults if fault.kind == HEAL]
    healed = max((fault.t for fault in heals), default=None)
    if healed is None:
        if history.faults and not history.footer:
            findings.note(Kind.INTERRUPTED, "the history ends before the recovery from the faults")
            return findings.result("recovery", Verdict.UNKNOWN)
        return findings.result("recovery")
    starts = [op.start for op in history.operations if op.outcome is Outcome.OK]
    was_interrupted = any(op.error == INTERRUPTED for op in history.operations)
    has_recovered = any(start > healed for start in starts)
    # Calls that have never succeeded, even before the faults, say nothing about the recovery.
    if starts and not has_recovered and not (was_interrupted and not history.footer):
        findings.add(Kind.NOT_RECOVERED, "no operation succeeded that started after the faults")
    return findings.decided_if("recovery", has_recovered, "no operation shows that members serve")


def was_changed(history: History) -> bool:
    """Whether members were removed, so that ``check_membership`` applies."""
    return any(fault.kind in (REMOVED, LISTED) for fault in history.faults)


def check_membership(history: History) -> CheckResult:
    """Check that removed members do not serve, and that the others agree on the member list.

    ``chaos.cluster.membership.check_removed_members`` records this.
    """
    findings = Findings()
    for fault in history.faults:
        if fault.kind in (REMOVED, LISTED) and not fault.effective:
            kind = Kind.REMOVED_SERVES if fault.kind == REMOVED else Kind.GROUP_DISAGREES
            findings.add(kind, f"{', '.join(fault.target)}: {fault.evidence}")
    return findings.result("membership")


def _check_well_formed(history: History, findings: Findings) -> None:
    last_end: dict[int, int | None] = {}
    written: set[str] = set()
    for operation in sorted(history.operations, key=lambda operation: operation.start):
        previous_end = last_end.get(operation.process, -1)
        if previous_end is None or previous_end > operation.start:
            text = (
                f"process {operation.process} had two operations at the same time, or one after an "
                "unknown outcome"
            )
            findings.add(Kind.BROKEN_HISTORY, text, (operation.id,))
        last_end[operation.process] = operation.end
        if operation.value is not None:
            if operation.value in written:
                text = f"the value {operation.value!r} is written twice"
                findings.add(Kind.BROKEN_HISTORY, text, (operation.id,))
            written.add(operation.value)


def _check_methods(history: History, findings: Findings, refusals_count: bool) -> None:
    """Require a result of each called method, in this cell or in an earlier cell of the run."""
    answered = {op.method for op in history.operations if op.outcome is Outcome.OK}
    for method, counts in count_methods(history).items():
        is_tested = counts.is_tested if refusals_count else method in answered
        if not is_tested and method not in history.header.get("tested_before", ()):
            calls = [operation for operation in history.operations if operation.method == method]
            error = statistics.mode(call.error for call in calls) or "no answer"
            text = f"no call of {method} had a result ({len(calls)} were made): {error}"
            if calls[-1].is_call and PLAIN_JSON in calls[-1].input:
                text += ". They were sent as JSON; for another format, use Call(..., encoded=...)"
            findings.add(Kind.UNTESTED_METHOD, text, (calls[-1].id,))


def _check_shares(history: History, findings: Findings) -> None:
    needed = history.header.get("min_share", 0.0)
    for kind, achieved, what in (
        (Kind.TOO_LITTLE_LOAD, achieved_load(history), "requested operations succeeded"),
        (Kind.TOO_FEW_FAULTS, achieved_faults(history), "planned faults were injected"),
    ):
        if achieved.share < needed:
            text = (
                f"{achieved.count} of {achieved.requested} {what} ({achieved.share:.1%}); "
                f"at least {needed:.0%} are needed (--min-share)"
            )
            findings.add(kind, text)


def _check_load(history: History, floor: LoadFloor, findings: Findings) -> None:
    known = [op for op in history.operations if op.outcome is Outcome.OK]
    writes = sum(op.may_write and (op.f != "cas" or op.applied) for op in known)
    reads = sum(not op.may_write for op in known)
    rate = 0.0
    if known:
        started = min(op.start for op in history.operations)
        ended = max(op.last_time for op in history.operations)
        rate = len(known) * 1e9 / (ended - started) if ended > started else 0.0
    if writes < floor.writes or reads < floor.reads:
        text = (
            f"{writes} writes and {reads} reads succeeded; at least {floor.writes} and "
            f"{floor.reads} are needed"
        )
        findings.add(Kind.TOO_LITTLE_LOAD, text)
    elif rate < floor.ok_per_s:
        text = f"{rate:.1f} operations/s succeeded; at least {floor.ok_per_s:g} are needed"
        findings.add(Kind.TOO_LITTLE_LOAD, text)
