"""Runs all checks of a history."""

from __future__ import annotations

from collections import Counter
from typing import Any

import attrs

from chaos.checkers.assumptions import (
    LoadFloor,
    check_assumptions,
    check_membership,
    check_recovery,
    was_changed,
)
from chaos.checkers.availability import check_availability
from chaos.checkers.durability import check_problems
from chaos.checkers.verdict import CheckResult, Finding, Kind, Verdict, worst
from chaos.history.format import History
from chaos.workloads.register import RegisterWorkload
from chaos.workloads.registry import find_workload


@attrs.frozen(slots=True)
class Report:
    """The results of all checkers of one history.

    Args:
        verdict: the most severe verdict of ``results``, in the order violated, invalid, unknown,
            ok.
        results: one result for each checker that ran.
    """

    verdict: Verdict
    results: tuple[CheckResult, ...]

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

    def as_json(self) -> dict[str, Any]:
        """Return the verdicts, counts and findings as JSON values; enums become their values."""
        return {
            "verdict": self.verdict.value,
            "lost_writes": self.lost_writes,
            "checks": {result.checker: result.verdict.value for result in self.results},
            "counts": {kind.value: count for kind, count in self.counts.items()},
            "findings": [
                {**attrs.asdict(finding), "kind": finding.kind.value} for finding in self.findings
            ],
        }


def check_history(history: History, floor: LoadFloor | None = None) -> Report:
    """Run the general checks, and those of the history's workload.

    Args:
        floor: minimum load of a valid run; by default that of the header, or of the workload.

    Raises:
        WorkloadFailed: the header names an unknown workload.
    """
    workload = find_workload(history.header.get("workload", RegisterWorkload.name))
    if floor is None:
        recorded = history.header.get("floor")
        floor = LoadFloor(**recorded) if recorded is not None else workload.floor
    results = [check_assumptions(history, floor), check_recovery(history)]
    if was_changed(history):
        results.append(check_membership(history))
    if any(state.problems for state in history.states):
        results.append(check_problems(history))
    results += [check(history) for check in workload.checks()]
    if history.availability:
        results.append(check_availability(history))
    return Report(worst(result.verdict for result in results), tuple(results))
