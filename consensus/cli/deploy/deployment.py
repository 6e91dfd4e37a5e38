"""What ``raftyard switch --machine`` does before the members restart. The first row applies.

| the group | the deployment |
|---|---|
| rejects the client | fails |
| has no leader | fails. With ``allows_down``, runs the command, and then decides again |
| has activated a later Raftyard | fails |
| needs this label to apply its log | runs the command |
| needs another label for that | fails |
| switches to this label | joins that switch |
| switches from this label | aborts that switch |
| has this label | checks the program |
| has another label | checks the program, and begins a switch |

The row follows only from the group's report, so a deployment can be repeated at any point.
"""

from __future__ import annotations

import time
from typing import Final

import attrs
import click

from consensus.cli.deploy.checker import Check, CheckOutcome, CheckResult
from consensus.cli.deploy.decision import START_GRACE_S, STILL_OPEN, Goal, Voters
from consensus.cli.deploy.manual_switch import (
    POLL_S,
    DeployCommand,
    DeploymentFailed,
    Exit,
    ManualSwitch,
    leaders_report,
)
from consensus.cli.deploy.notices import (
    downgrade_refusal,
    reasons_to_wait,
    upgrade_warning,
    warnings_before,
)
from consensus.cli.deploy.progress import shown_step
from consensus.client.client import SyncClient
from consensus.client.failures import Reason
from consensus.deployment.switch.messages import program
from consensus.errors import ConsensusError, SwitchRefused
from consensus.machines.fixes import how_to_deploy_fix
from consensus.problems.codes import NEEDS_LOG_CODES
from consensus.report import GroupReport

SAVE_TIMEOUT_S: Final = 120.0
"""A group that answers has at least this time to save its state."""

_FIX_NOTE: Final = (
    "the deployment continues, because the group needs a fix under its current label. The "
    "members will replay their logs with this code, so it must not change the results of "
    "acknowledged commands. Give the next release a new label, as the default does"
)
_SKIP_CALL_NOTE: Final = (
    "note: a member starts only if it has --skip-call {name} too. To remove a command without "
    'that flag, declare __dropped__ = ["{name}"] in the class'
)


@attrs.frozen(kw_only=True)
class Deployment:
    """The deployment of the program with ``label``. The fields are the command's options."""

    client: SyncClient
    label: str
    check: Check
    command: DeployCommand
    timeout_s: float
    wait_s: float
    allows_down: bool
    is_forced: bool

    def run(self) -> None:
        """Return if the deployment has succeeded; otherwise raise ``DeploymentFailed``."""
        with shown_step("waiting for a leader"):
            report = self._find_group(self.timeout_s)
        goal = Goal(self.label, self.wait_s, aborts_late=True, before=report)
        manual_switch = ManualSwitch(self.client, self.command, goal)
        if report:
            _check_library(report)
            warn_about(report)
            index = self._prepare(report)
        else:
            self._check_down()
            click.echo("no group answers, so nothing was checked, and no switch has begun")
            index = self._deploy_first(manual_switch) if self.command.words else 0
        if self.command.words:
            manual_switch.run(index)

    def _find_group(self, timeout_s: float) -> GroupReport | None:
        ends_s = time.monotonic() + timeout_s
        while (report := leaders_report(self.client)) is None and time.monotonic() < ends_s:
            time.sleep(POLL_S)
        return report

    def _check_down(self) -> None:
        """Refuse to continue without a group, unless it is down and the operator expects that."""
        statuses = self.client.status().values()
        errors = [status["error"] for status in statuses if "error" in status]
        refusals = [
            status["error"] for status in statuses if status.get("reason") == Reason.REFUSED
        ]
        is_silent = len(errors) == len(statuses)
        if is_silent and refusals:
            raise DeploymentFailed(Exit.REFUSED, f"{refusals[0]}. Nothing was deployed")
        if not self.allows_down:
            cause = errors[0] if is_silent else "the members have no leader"
            raise DeploymentFailed(
                Exit.REFUSED,
                f"no group answers: {cause}. For a first installation, or if the members cannot "
                "start, add --allow-down. If members have halted, their logs say what to do",
            )

    def _deploy_first(self, manual_switch: ManualSwitch) -> int:
        """Run the command, and then prepare the group that it has started."""
        manual_switch.run_command()
        failure = self.command.failure
        wait_s = min(self.wait_s, START_GRACE_S) if failure else self.wait_s
        click.echo(f"waiting up to {wait_s:g} s for the group to answer")
        with shown_step("waiting for the group"):
            report = self._find_group(wait_s)
        if report is None:
            cause = failure or "the deploy command has run"
            text = f"{cause}, and no group answers. Read the members' logs"
            raise DeploymentFailed(Exit.WAITING, text)
        try:
            return self._prepare(report)
        except (DeploymentFailed, ConsensusError) as error:  # the members have this program now
            raise DeploymentFailed(Exit.WAITING, f"{error}\n{STILL_OPEN}") from None

    def _prepare(self, report: GroupReport) -> int:
        """Make it safe to restart the members; return the index of the last step of a switch."""
        if report.needed_label == self.label:  # no member has a state for a check or a Begin
            click.echo(f"the members need {program(self.label)} to apply their logs")
            return report.switch_index
        if report.needed_label is not None and not Voters(report).with_label(self.label):
            reasons = [*reasons_to_wait(report).values(), "No switch can begin"]
            raise DeploymentFailed(Exit.REFUSED, "\n".join(reasons))
        if self._needs_check(report):
            self._check(report)
            report = self._find_group(self.timeout_s) or report  # a check can take minutes
        if report.next_label == self.label:
            return self._join(report)
        if report.label != self.label:
            return self._begin()
        if report.next_label is None:
            click.echo(f"the group has {program(self.label)} already, so it needs no switch")
            return report.switch_index
        if self.client.abort_switch() != self.label:
            text = "the open switch has finished meanwhile. Repeat the deployment"
            raise DeploymentFailed(Exit.REFUSED, text)
        click.echo(f"the switch to {program(report.next_label)} was aborted")
        return report.switch_index + 1

    def _needs_check(self, report: GroupReport) -> bool:
        if report.label != self.label:
            return report.next_label != self.label
        # No check may prevent a return to the group's own program.
        is_rollback = report.next_label is not None or not Voters(report).with_label(self.label)
        return not is_rollback and self.command.started_s is None

    def _check(self, report: GroupReport) -> None:
        try:
            result = self.check.run()
        except KeyboardInterrupt:
            raise DeploymentFailed(Exit.REFUSED, "interrupted. No switch has begun") from None
        result.print_findings()
        for name in self.check.skip_calls:
            click.echo(_SKIP_CALL_NOTE.format(name=name), err=True)
        doubt = _doubt(result)
        if result.verdict is CheckOutcome.CANNOT_START:
            refusal = result.error
        elif not doubt or self.is_forced:
            click.echo(f"check: {doubt or result.verdict}")
            return
        elif self._is_fix(report):
            click.echo(f"check: {doubt}\n{_FIX_NOTE}")
            return
        elif _needs_log(report):  # --force would only lead to a refused switch
            refusal = f"{doubt}. No switch has begun. {how_to_deploy_fix(report.label)}"
        elif result.verdict is CheckOutcome.NOT_CHECKED and _lacks_own_program(report):
            refusal = "the program was not checked, because no voter has the group's program"
        else:
            refusal = f"{doubt}. No switch has begun. --force deploys the program anyway"
        for reason in reasons_to_wait(report).values():
            click.echo(reason, err=True)
        raise DeploymentFailed(Exit.REFUSED, refusal)

    def _is_fix(self, report: GroupReport) -> bool:
        """Return whether the program is to apply the log of a program that is known to be wrong.

        No such program can pass the check, and the Jobs for Kubernetes have no ``--force``.
        """
        if report.label != self.label:
            return False
        # Members that halt at a command can have a leader for a moment after each restart.
        return _needs_log(report) or (self.allows_down and leaders_report(self.client) is None)

    def _join(self, report: GroupReport) -> int:
        # An interrupted run may not have waited until the voters had saved their state.
        if report.label != self.label and not Voters(report).with_label(self.label):
            return self._begin()
        click.echo(f"the switch to {program(self.label)} is open already")
        return report.switch_index

    def _begin(self) -> int:
        try:
            return begin(self.client, self.label, max(self.timeout_s, SAVE_TIMEOUT_S))
        except SwitchRefused:
            report = leaders_report(self.client)
            if report is None or report.label != self.label:
                raise
            return report.switch_index  # another run has been faster


def _check_library(report: GroupReport) -> None:
    """Compare the group's release of Raftyard with that of this installation."""
    if refusal := downgrade_refusal(report):
        raise DeploymentFailed(Exit.REFUSED, refusal)
    if warning := upgrade_warning(report):
        click.echo(warning, err=True)


def warn_about(report: GroupReport | None) -> None:
    """Print what a deployment to this group does not repair."""
    for line in warnings_before(report):
        click.echo(line, err=True)


def begin(client: SyncClient, label: str, timeout_s: float | None = None) -> int:
    """Begin a switch, or abort the open switch from ``label``; return the index of that step."""
    before = leaders_report(client)
    with shown_step("waiting for the members to save their state"):
        index = client.begin_switch(label, timeout_s)
    if before and before.label == label:
        click.echo(f"the open switch was aborted, and the group continues with {program(label)}")
    else:
        click.echo(f"commands wait until a majority of the voters has {program(label)}")
    return index


def _needs_log(report: GroupReport) -> bool:
    """Return whether a voter reports that a snapshot cannot have all of its data."""
    voters = Voters(report).with_label(report.label).values()
    return any(problem.code in NEEDS_LOG_CODES for voter in voters for problem in voter.problems)


def _lacks_own_program(report: GroupReport) -> bool:
    """Return whether no voter could save the state for a switch, with or without ``--force``."""
    return report.next_label is None and not Voters(report).with_label(report.label)


def _doubt(result: CheckResult) -> str:
    """Return why the deployment may be unsafe, or "". Unlike an error, ``--force`` overrides it."""
    if result.verdict is CheckOutcome.NOT_CHECKED:
        return f"the program was not checked: {result.error}"
    return result.blocker
