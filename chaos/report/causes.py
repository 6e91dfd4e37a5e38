"""Finds the first violation of a run, and the circumstances that decide which causes can apply."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from chaos.checkers.verdict import CheckResult, Finding, Kind, Verdict
from chaos.cluster.targets.base import Api
from chaos.history.format import PLAIN_JSON, RELEASE_RESTART, History, Operation, is_other_system
from chaos.nemesis.faults import FAULT_TYPES
from chaos.report.guide import Circumstance, causes_of
from chaos.workloads.base import Workload
from chaos.workloads.modelled import ModelCheck
from chaos.workloads.register import RegisterWorkload
from chaos.workloads.registry import find_workload
from consensus.engine import Fault

_SHOWN_BY_THEIR_OPERATIONS: Final = (Kind.NOT_LINEARIZABLE, Kind.STALE_READ, Kind.WRONG_TOTAL)
"""Other findings can name an early operation whose effect a later fault has destroyed."""


class Violation(NamedTuple):
    """A finding, and the operations that it names."""

    checker: str
    finding: Finding
    evidence: list[Operation]


class Diagnosis(NamedTuple):
    """The first violation of a run, and its usual causes that can apply."""

    finding: Finding
    follows_fault: bool
    causes: list[str]


def workload_of(history: History) -> type[Workload[Any]]:
    """Return the workload that has recorded a history."""
    return find_workload(history.header.get("workload", RegisterWorkload.name))


def diagnose(history: History, results: Iterable[CheckResult]) -> Diagnosis | None:
    """Return None if there is no violation."""
    violation = earliest_violation(history, results)
    if violation is None:
        return None
    circumstances = _circumstances_of(history, violation)
    causes = causes_of(violation.finding.kind, circumstances)
    return Diagnosis(violation.finding, Circumstance.FAULT in circumstances, causes)


def earliest_violation(history: History, results: Iterable[CheckResult]) -> Violation | None:
    """Return the violation whose evidence was complete first; later ones may be consequences."""
    by_id = {operation.id: operation for operation in history.operations}
    writes = {op.revision: op for op in history.operations if op.wrote and op.revision}

    def evidence_of(finding: Finding) -> list[Operation]:
        named = [by_id[number] for number in finding.operations if number in by_id]
        if not named and finding.revision in writes:
            named = [writes[finding.revision]]
        return named

    violations = [
        Violation(result.checker, finding, evidence_of(finding))
        for result in results
        if result.verdict is Verdict.VIOLATED
        for finding in result.findings
    ]
    return min(violations, key=lambda violation: _end_of(violation.evidence), default=None)


def _circumstances_of(history: History, violation: Violation) -> Circumstance:
    """Return what was tested, and what had happened before a violation."""
    workload = workload_of(history)
    found = Circumstance.OTHER_SYSTEM if is_other_system(history) else Circumstance.ENGINE
    if workload.api is Api.OWN:
        found |= Circumstance.OWN_API
    if any(op.is_call and PLAIN_JSON in op.input for op in history.operations):
        found |= Circumstance.PLAIN_JSON
    if violation.finding.kind is Kind.NOT_LINEARIZABLE and _may_separate_keys(history, workload):
        found |= Circumstance.PER_KEY
    certain_at = _time_of_certainty(history, violation)
    for fault in history.faults:
        if fault.phase == "start" and fault.t < certain_at:
            found |= _effects_of(fault.kind)
    return found


def _end_of(operations: Sequence[Operation]) -> float:
    return max((operation.last_time for operation in operations), default=math.inf)


def _time_of_certainty(history: History, violation: Violation) -> float:
    """Return a time after which no fault can have contributed to a violation."""
    if violation.finding.kind not in _SHOWN_BY_THEIR_OPERATIONS:
        return math.inf
    # The late answer of a concurrent operation can be the wrong one.
    end = _end_of(violation.evidence)
    return _end_of([operation for operation in history.operations if operation.start <= end])


def _effects_of(kind: str) -> Circumstance:
    effects = Circumstance.FAULT
    known = FAULT_TYPES.get(kind)
    if kind == RELEASE_RESTART or (known and known.must_survive & Fault.PROCESS_CRASH_MINORITY):
        effects |= Circumstance.RESTART
    if kind.startswith("clock."):
        effects |= Circumstance.CLOCK
    return effects


def _may_separate_keys(history: History, workload: type[Workload[Any]]) -> bool:
    """Return False only if the model is known. A workload's own check can use any model."""
    name = history.header.get("model", "")
    models = [check.load(name) for check in workload.checks() if isinstance(check, ModelCheck)]
    return not models or any(getattr(model, "per_key", False) for model in models)
