"""Runs all checks of a history."""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

import attrs

from chaos.checkers.assumptions import (
    LoadFloor,
    check_assumptions,
    check_membership,
    check_recovery,
    was_changed,
)
from chaos.checkers.availability import check_availability
from chaos.checkers.durability import check_convergence, check_problems
from chaos.checkers.rollout import check_rollout
from chaos.checkers.verdict import CheckResult, Finding, Kind, Verdict, mistake, worst
from chaos.cluster.targets.base import Api
from chaos.history.counts import MethodCounts, count_methods
from chaos.history.format import History, next_release_of
from chaos.imports import extend_import_path
from chaos.mistakes import describe_error
from chaos.report.causes import Diagnosis, diagnose, workload_of
from chaos.report.guide import NO_FAULT, Circumstance, causes_of, guarantee_of, remedies_of
from chaos.workloads.base import Check, WorkloadFailed, workload_errors

FINDINGS_SHOWN_MAX: Final = 5


@attrs.frozen(slots=True)
class Report:
    """The results of all checkers of one history.

    Args:
        verdict: the most severe verdict of ``results``, in the order violated, invalid, unknown,
            ok.
        results: one result for each checker that ran.
        methods: the outcomes of the calls of each method.
    """

    verdict: Verdict
    results: tuple[CheckResult, ...]
    methods: dict[str, MethodCounts] = attrs.field(factory=dict)
    _is_other_system: bool = attrs.field(default=False, repr=False)
    _diagnosis: Diagnosis | None = attrs.field(default=None, repr=False)

    @property
    def counts(self) -> Counter[Kind]:
        """The number of findings of each kind, summed over all checkers."""
        total: Counter[Kind] = Counter()
        for result in self.results:
            total.update(result.counts)
        return total

    @property
    def violations(self) -> Counter[Kind]:
        """``counts`` without the findings that only make the run inconclusive."""
        violated = tuple(one for one in self.results if one.verdict is Verdict.VIOLATED)
        return Report(self.verdict, violated).counts

    @property
    def findings(self) -> list[Finding]:
        """The findings that the checkers kept. ``counts`` also includes those they dropped."""
        return [finding for result in self.results for finding in result.findings]

    @property
    def lost_writes(self) -> int:
        """The number of acknowledged writes that at least one member does not have."""
        return self.counts[Kind.LOST_WRITE]

    @property
    def remedies(self) -> list[str]:
        """Advice on what to do about an inconclusive run. It is empty for any other verdict."""
        if self.verdict in (Verdict.OK, Verdict.VIOLATED):
            return []
        kinds = dict.fromkeys(finding.kind for finding in self.findings)
        return [text for kind in kinds for text in remedies_of(kind)]

    def explanation(self) -> list[str]:
        """Return lines showing the first findings, and the violated guarantees or the remedies."""
        violated = [result for result in self.results if result.verdict is Verdict.VIOLATED]
        findings = [finding for result in violated or self.results for finding in result.findings]
        diagnosis = self._diagnosis
        if diagnosis is not None:
            findings.sort(key=lambda finding: finding is not diagnosis.finding)
        lines = [f"{found.kind.value}: {found.text}" for found in findings[:FINDINGS_SHOWN_MAX]]
        more = max(sum(self.counts.values()), len(findings)) - len(lines)
        if more > 0:
            lines.append(f"and {more} more")
        lines += [f"broken guarantee: {guarantee_of(result.checker)}" for result in violated]
        if diagnosis is not None:
            if not diagnosis.follows_fault:
                lines.append(NO_FAULT)
            lines += [f"usual cause: {cause}" for cause in diagnosis.causes]
        elif violated and findings:  # Without the history, only the kind of system is known.
            excluded = Circumstance.ENGINE if self._is_other_system else Circumstance.OTHER_SYSTEM
            lines += [f"usual cause: {cause}" for cause in causes_of(findings[0].kind, ~excluded)]
        return lines + [f"remedy: {remedy}" for remedy in self.remedies]

    def as_json(self) -> dict[str, Any]:
        """Return the verdicts, counts and findings as JSON values; enums become their values."""
        return {
            "verdict": self.verdict.value,
            "lost_writes": self.lost_writes,
            "checks": {result.checker: result.verdict.value for result in self.results},
            "counts": {kind.value: count for kind, count in self.counts.items()},
            "methods": {name: attrs.asdict(counts) for name, counts in self.methods.items()},
            "remedies": self.remedies,
            "findings": [
                {**attrs.asdict(finding), "kind": finding.kind.value} for finding in self.findings
            ],
        }


def check_history(history: History, floor: LoadFloor | None = None) -> Report:
    """Run the general checks, and those of the history's workload.

    Args:
        floor: the minimum load for a valid run. Defaults to the value in the history's header, or
            else the workload's.

    Raises:
        WorkloadFailed: the header names an unknown workload.
    """
    extend_import_path(history.header)
    workload = workload_of(history)
    if floor is None:
        recorded = history.header.get("floor")
        floor = LoadFloor(**recorded) if recorded is not None else workload.floor
    assumptions = check_assumptions(history, floor, refusals_count=workload.api is not Api.OWN)
    results = [assumptions, check_recovery(history)]
    if next_release_of(history.header):
        results.append(check_rollout(history))
    if was_changed(history):
        results.append(check_membership(history))
    if any(state.problems for state in history.states):
        results.append(check_problems(history))
    if Kind.BROKEN_HISTORY not in results[0].counts:  # the checkers rely on a well-formed history
        with workload_errors():
            results += [_run_check(check, history) for check in workload.checks()]
    if workload.api is Api.OWN and history.header.get("target_api") == Api.MACHINE.value:
        results.append(check_convergence(history))
    if history.availability:
        results.append(check_availability(history))
    verdict = worst(result.verdict for result in results)
    diagnosis = diagnose(history, results)
    return Report(verdict, tuple(results), count_methods(history), diagnosis=diagnosis)


def _run_check(check: Check, history: History) -> CheckResult:
    """Run a checker that may be the user's. An inconclusive result always has a finding."""
    name = getattr(check, "__name__", "checker").removeprefix("check_")
    try:
        result: object = check(history)
    except WorkloadFailed:
        raise
    except Exception as error:
        return mistake(name, f"the check “{name}” raised {describe_error(error)}")
    if not isinstance(result, CheckResult):
        return mistake(name, f"the check “{name}” returned {result!r:.100}, not a CheckResult")
    if result.verdict in (Verdict.UNKNOWN, Verdict.INVALID) and not result.findings:
        text = f"the history has too little evidence for the check “{result.checker}”"
        return attrs.evolve(result, findings=(Finding(Kind.UNDECIDED, text),))
    return result
