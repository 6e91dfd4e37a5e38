"""Tells the operator what a member has found in its program at startup."""

from __future__ import annotations

from consensus.deployment.pending_calls import PENDING_TIMERS
from consensus.problems import Code, advised
from consensus.runtime.logs import get_logger
from consensus.runtime.system.processes import is_killed_by_sigterm
from consensus.services.checks.problems import Problems
from consensus.services.descriptions.findings import Findings
from consensus.services.descriptions.severities import FindingKind

log = get_logger("consensus.hosting.deployment")


def report_findings(findings: Findings, reported: Problems) -> None:
    """Show lasting findings in the status, and log those that concern only this deployment."""
    about_data = findings.causes(
        FindingKind.CHANGED_DATA, FindingKind.OLD_TYPE, except_in=PENDING_TIMERS
    )
    if findings.has_data:  # they replace what the monitor has found without the data
        reported.warn("class", about_data)
    gaps = findings.causes(FindingKind.OUTSIDE_LABEL, FindingKind.UNHASHED_MACHINES)
    reported.replace(
        "label", {gap: advised(Code.LABEL_INCOMPLETE, gap.text, remedy=gap.remedy) for gap in gaps}
    )
    broken = {
        each: advised(Code.RULE_BROKEN, each.text, remedy=each.remedy).as_warning()
        for each in findings.causes(FindingKind.BROKEN_RULE)
    }
    reported.replace("rule", broken)
    for change in findings.causes(FindingKind.UNUSED_MIGRATION, FindingKind.BROKEN_CLIENTS):
        log.warning(str(change))


def warn_about_sigterm() -> None:
    """Warn if a service manager would kill a labelled program. The library installs no handler."""
    if is_killed_by_sigterm():
        log.warning(
            "SIGTERM would end this process without saving the state that the next release needs. "
            "Before starting the member, install a handler that stops it, such as "
            "signal.signal(signal.SIGTERM, lambda *_: sys.exit())"
        )
