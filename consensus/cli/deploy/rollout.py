"""Runs a deploy command, and watches the group until the deployment has an outcome."""

from __future__ import annotations

import contextlib
import enum
import math
import subprocess
import time
from collections.abc import Sequence
from typing import Final

import click

from consensus.cli.common import EXIT_FAILED, EXIT_UNKNOWN
from consensus.errors import ReadFailed, SwitchRefused
from consensus.group.program.switch.messages import program
from consensus.problems import COMMANDS_WAIT_CODES, Code, Problem, Severity
from consensus.remote.client import SyncClient
from consensus.report import GroupReport, MemberDetails

POLL_S: Final = 0.2
QUIET_S: Final = 10.0
"""If the group needs longer after the deploy command, its reasons are printed."""
TRIAL_GRACE_S: Final = 10.0
"""When all trials so far have failed, a further member has this time to begin its trial."""
START_GRACE_S: Final = 30.0
"""After a failed deploy command, the members have this time to form a majority."""
STOP_GRACE_S: Final = 10.0
"""The time between SIGTERM and SIGKILL for the deploy command."""

STILL_OPEN: Final = "Commands may be waiting. `raftyard status` says how to continue"
_NO_LEADER: Final = (
    "the group has no leader. If the new program does not start, deploy the former program "
    "with `raftyard switch --machine` and --allow-down. If a migration ends the members, "
    "start them again, and follow their logs and `raftyard status`"
)


class Exit(enum.IntEnum):
    """The exit codes of a deployment that has not succeeded."""

    REFUSED = EXIT_FAILED
    WAITING = EXIT_UNKNOWN
    ABORTED = 4
    INCOMPLETE = 5


class DeploymentFailed(Exception):
    """Ends ``raftyard switch`` with a message and an exit code."""

    def __init__(self, code: Exit, text: str) -> None:
        super().__init__(text)
        self.code = code


def leaders_report(client: SyncClient) -> GroupReport | None:
    """Return the group's report, unless no member answers that is in contact with a leader."""
    with contextlib.suppress(ReadFailed):
        report = client.report()
        if report.from_leader:
            return report
    return None


def reasons_to_wait(report: GroupReport | None) -> dict[str, str]:
    """Return a line for each problem that can keep a group from taking commands, by its text."""
    if report is None:
        return {_NO_LEADER: _NO_LEADER}
    return {
        problem.text: f"{', '.join(members)}: {problem.text}"
        for problem, members in report.problems.items()
        if problem.code is Code.SWITCH_OPEN or problem.severity is Severity.ERROR
    }


class Voters:
    """The running voters of a report.

    Details from before the monotonic time ``since_s`` are left out, because the member may have
    been stopped, or started with another program.
    """

    def __init__(self, report: GroupReport, since_s: float = -math.inf) -> None:
        self.report = report
        voters = [member for member in report.members if member.role != "learner"]
        self._majority = len(voters) // 2 + 1
        self.running: dict[str, MemberDetails] = {}
        for voter in voters:
            details = voter.details
            # A member that has answered only ``GET /status`` has neither an uptime nor a label.
            if voter.reachable is False or details is None or not details.uptime_s:
                continue
            if details.age_s <= time.monotonic() - since_s and not details.halted:
                self.running[voter.name] = details

    def with_label(self, label: str) -> dict[str, MemberDetails]:
        return {name: details for name, details in self.running.items() if details.label == label}

    def have_majority(self, label: str) -> bool:
        return len(self.with_label(label)) >= self._majority

    def take_commands(self, label: str) -> bool:
        """Return whether the group takes commands, and a majority has its ``label``."""
        report = self.report
        if report.label != label or report.next_label is not None:
            return False
        leader = self.with_label(label).get(report.leader or "")
        if leader is None or leader.paused_index:
            return False
        is_blocked = _problem(leader, *COMMANDS_WAIT_CODES) is not None
        return self.have_majority(label) and not is_blocked


def _problem(details: MemberDetails, *codes: Code) -> Problem | None:
    return next((problem for problem in details.problems if problem.code in codes), None)


class DeployCommand:
    """The operator's command. It stays in this process group, so it can ask for a password."""

    def __init__(self, words: Sequence[str]) -> None:
        self.words = words
        self.failure = ""
        self.started_s: float | None = None
        self.ended_s: float | None = None
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the command, unless it has run already."""
        if self.started_s is not None:
            return
        self.started_s = time.monotonic()
        try:
            self._process = subprocess.Popen(self.words)
        except OSError as error:
            self.failure = f"{self.words[0]} cannot be started: {error.strerror}"
            self.ended_s = time.monotonic()

    def wait(self, timeout_s: float | None = None) -> None:
        """Wait at most so long for the end, and note the result."""
        if self._process is None or self.ended_s is not None:
            return
        with contextlib.suppress(subprocess.TimeoutExpired):
            if code := self._process.wait(timeout_s):
                self.failure = f"{self.words[0]} has failed with the exit code {code}"
            self.ended_s = time.monotonic()

    def stop(self) -> None:
        """End the command, so that it restarts no further member."""
        if self._process is not None:
            self._process.terminate()
            self.wait(STOP_GRACE_S)
            self._process.kill()
            self.wait()


class Rollout:
    """Waits until the group takes commands with ``label``, or aborts the switch to that label.

    An abort helps only while a majority runs the former program. Otherwise the switch stays open,
    so that either the former or a corrected program can follow.

    Args:
        index: of the last step of a switch before the rollout. Older reports are ignored.
        wait_s: the time limit after the end of ``command``.
        aborts_late: whether the switch is also aborted at that limit.
    """

    def __init__(
        self,
        client: SyncClient,
        command: DeployCommand,
        label: str,
        index: int,
        wait_s: float,
        *,
        aborts_late: bool,
    ) -> None:
        self._client = client
        self._command = command
        self._label = label
        self._index = index
        self._wait_s = wait_s
        self._aborts_late = aborts_late
        self._began_s = time.monotonic()
        self._trials_failed_s = math.inf
        """Since when the migrations have failed on all voters that have the label."""
        self._has_stopped_command = False
        self._printed: set[str] = set()

    def run(self) -> None:
        """Return if the deployment has succeeded; otherwise raise ``DeploymentFailed``."""
        self._command.start()
        while self._command.ended_s is None:
            self._watch_trials()
            self._command.wait(POLL_S)
        report = self._wait_for_group(self._command.ended_s)
        _print_result(report)
        if failure := self._command.failure:
            raise DeploymentFailed(
                Exit.INCOMPLETE,
                f"the group takes commands with this program, but {failure}. Remove the cause, "
                "and repeat the deployment",
            )

    def _voters(self, since_s: float) -> Voters | None:
        report = leaders_report(self._client)
        if report is None or report.switch_index < self._index:
            return None
        return Voters(report, since_s)

    def _watch_trials(self) -> None:
        """Stop the deploy command if it can only spread a program whose migration fails."""
        voters = self._voters(self._began_s)
        if voters and self._note_trials(voters) and (self._can_abort(voters) or self._is_stuck()):
            self._has_stopped_command = True
            self._command.stop()

    def _note_trials(self, voters: Voters) -> bool:
        """Print the failed migrations of this switch, and return whether there are any."""
        members = voters.with_label(self._label) if voters.report.next_label == self._label else {}
        elapsed_s = time.monotonic() - self._began_s
        failures = 0
        for name, details in members.items():
            # The command may be about to install a corrected program with the same label.
            is_outdated = self._command.ended_s is None and details.uptime_s > elapsed_s
            if (problem := _problem(details, Code.MIGRATION_FAILED)) and not is_outdated:
                text = problem.text if voters.report.is_migrating else problem.cause
                self._print_once(problem.text, f"{name}: {text}")
                failures += 1
        if failures and failures == len(members):
            self._trials_failed_s = min(self._trials_failed_s, time.monotonic())
        else:
            self._trials_failed_s = math.inf
        return failures > 0

    def _is_stuck(self) -> bool:
        return time.monotonic() - self._trials_failed_s >= TRIAL_GRACE_S

    def _can_abort(self, voters: Voters) -> bool:
        report = voters.report
        is_own = report.next_label == self._label
        return is_own and not report.is_migrating and voters.have_majority(report.label)

    def _wait_for_group(self, ended_s: float) -> GroupReport:
        """Return the first report in which the group takes commands with the label."""
        began_s = time.monotonic()
        had_majority = False
        while True:
            voters = self._voters(ended_s)
            if voters and voters.take_commands(self._label):
                return voters.report
            waited_s = time.monotonic() - began_s
            if voters:
                self._check_progress(voters, is_late=waited_s >= self._wait_s)
                # A slow migration blocks the event loops, so the group then seems to be down.
                had_majority |= voters.have_majority(self._label)
            if waited_s >= min(QUIET_S, self._wait_s):
                for text, line in reasons_to_wait(voters.report if voters else None).items():
                    self._print_once(text, line)
            is_hopeless = self._command.failure and not had_majority and waited_s >= START_GRACE_S
            if is_hopeless or waited_s >= self._wait_s:
                cause = self._command.failure or self._lateness()
                raise DeploymentFailed(Exit.WAITING, f"{cause}. {STILL_OPEN}")
            time.sleep(POLL_S)

    def _lateness(self) -> str:
        return f"the group does not run {program(self._label)} after {self._wait_s:g} s"

    def _check_progress(self, voters: Voters, *, is_late: bool) -> None:
        """Raise ``DeploymentFailed`` if the switch cannot finish without the operator."""
        report = voters.report
        if report.next_label is not None and report.next_label != self._label:
            text = f"another request has begun a switch to {program(report.next_label)}"
            raise DeploymentFailed(Exit.WAITING, f"{text}. {STILL_OPEN}")
        if self._label not in (report.label, report.next_label):
            raise self._ended_with(report.label, "another request has ended the switch")
        cause = self._command.failure
        if self._note_trials(voters) or self._has_stopped_command:
            cause = "a migration has failed"
        elif is_late and self._aborts_late:
            cause = cause or self._lateness()
        if cause and self._can_abort(voters):
            # If the group has passed Migrate or lost its leader meanwhile, the next report tells.
            with contextlib.suppress(SwitchRefused, ReadFailed):
                kept_label = self._client.abort_switch()
                if kept_label != self._label:
                    raise self._ended_with(kept_label, f"{cause}, so the switch was aborted")
        elif self._is_stuck():
            remedy = "Deploy the former or a corrected program"
            if report.is_migrating:  # only the members know whether there is a way back
                remedy = "Follow the members' advice above"
            raise DeploymentFailed(Exit.WAITING, f"{cause}, and commands wait. {remedy}")

    def _ended_with(self, label: str, cause: str) -> DeploymentFailed:
        """Return the outcome for a group that is to continue with another program."""
        began_s = time.monotonic()
        while time.monotonic() - began_s < START_GRACE_S:
            voters = self._voters(began_s)
            if voters and voters.take_commands(label):
                text = f"{cause}. The group continues with {program(label)}: deploy that program"
                return DeploymentFailed(Exit.ABORTED, text)
            time.sleep(POLL_S)
        return DeploymentFailed(Exit.WAITING, f"{cause}. {STILL_OPEN}")

    def _print_once(self, text: str, line: str) -> None:
        """Print a problem's ``line``, unless other members have reported the same ``text``."""
        if text not in self._printed:
            self._printed.add(text)
            click.echo(line, err=True)


def _print_result(report: GroupReport) -> None:
    click.echo(f"the group runs {program(report.label)}")
    for problem in report.details[report.leader or ""].problems:
        if problem.severity is Severity.ERROR:
            click.echo(f"{report.leader} reports an error: {problem.text}", err=True)
    for member in report.members:
        if member.reachable and member.details and member.details.label != report.label:
            click.echo(f"{member.name} has reported another label: check `raftyard status`")
