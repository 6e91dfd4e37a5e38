"""A run with a next release has deployed that release (see ``chaos.nemesis.rollout``)."""

from __future__ import annotations

from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import DEPLOYED, History


def check_rollout(history: History) -> CheckResult:
    """Return ``violated`` if the rollout has failed, and ``unknown`` if it has no outcome."""
    findings = Findings()
    outcomes = [event for event in history.faults if event.kind == DEPLOYED]
    for outcome in outcomes:
        if not outcome.effective:
            findings.add(Kind.NOT_DEPLOYED, outcome.evidence)
    return findings.decided_if("rollout", outcomes, "the run ended before the release was deployed")
