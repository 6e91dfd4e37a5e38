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
from consensus.cli.deploy.decision import (
    START_GRACE_S,
    STILL_OPEN,
    Goal,
    NextStep,
    RolloutState,
    Voters,
    decide,
    decide_by_time,
    failed_migrations,
    have_all_failed,
)
from consensus.cli.deploy.progress import erase_progress, shown_step
from consensus.errors import ReadFailed, SwitchRefused
from consensus.group.program.switch.messages import program
from consensus.problems import Code, Severity
from consensus.remote.client import SyncClient
from consensus.report import GroupReport

POLL_S: Final = 0.2
STOP_GRACE_S: Final = 10.0
"""The time between SIGTERM and SIGKILL for the deploy command."""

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
    """Polls the group and the deploy command, and does what ``decide`` says.

    Args:
        index: of the last step of a switch before the rollout. Older reports are ignored.
    """

    def __init__(self, client: SyncClient, command: DeployCommand, goal: Goal, index: int) -> None:
        self._client = client
        self._command = command
        self._goal = goal
        self._index = index
        self._began_s = time.monotonic()
        self._trials_failed_at_s = math.inf
        self._has_stopped_command = False
        self._had_majority = False
        self._printed: set[str] = set()

    def run(self) -> None:
        """Return if the deployment has succeeded; otherwise raise ``DeploymentFailed``."""
        self._command.start()
        is_done = False
        while not is_done and self._command.ended_s is None:  # the command has the terminal
            if not (is_done := self._step(self._report())):
                self._command.wait(POLL_S)
        with shown_step("waiting for the members to load and migrate the data"):
            while not is_done and not self._step(self._report()):
                time.sleep(POLL_S)
        if failure := self._command.failure:
            raise DeploymentFailed(
                Exit.INCOMPLETE,
                f"the group takes commands with this program, but {failure}. Remove the cause, "
                "and repeat the deployment",
            )

    def _report(self) -> GroupReport | None:
        report = leaders_report(self._client)
        return report if report and report.switch_index >= self._index else None

    def _state(self) -> RolloutState:
        now_s = time.monotonic()
        ended_s = self._command.ended_s
        return RolloutState(
            rollout_s=now_s - self._began_s,
            since_command_s=None if ended_s is None else now_s - ended_s,
            waited_s=0.0 if ended_s is None else now_s - max(ended_s, self._began_s),
            failure=self._command.failure,
            has_stopped_command=self._has_stopped_command,
            trials_failed_s=max(0.0, now_s - self._trials_failed_at_s),
            had_majority=self._had_majority,
        )

    def _step(self, report: GroupReport | None) -> bool:
        """Act on a report, and return whether the group takes commands with the label."""
        state = self._state()
        decision = decide(self._goal, report, state)
        if report:
            self._note(state.voters(report), state)
        if decision.step is NextStep.ABORT:
            self._abort(decision.text)
            decision = decide_by_time(self._goal, report, state)
        if decision.explains:
            for text, line in reasons_to_wait(report).items():
                self._print_once(text, line)
        match decision.step:
            case NextStep.STOP_COMMAND:
                self._has_stopped_command = True
                self._command.stop()
            case NextStep.SUCCEED if report:
                _print_result(report)
            case NextStep.YIELD if report:
                raise self._ended_with(report.label, decision.text)
            case NextStep.FAIL:
                raise DeploymentFailed(Exit.WAITING, decision.text)
        return decision.step is NextStep.SUCCEED

    def _note(self, voters: Voters, state: RolloutState) -> None:
        """Print the failed migrations, and keep what later decisions need."""
        for name, problem in failed_migrations(self._goal, voters, state).items():
            # Before Migrate, the remedy is the abort, about which this command decides.
            text = problem.text if voters.report.is_migrating else problem.cause
            self._print_once(problem.text, f"{name}: {text}")
        if have_all_failed(self._goal, voters, state):
            self._trials_failed_at_s = min(self._trials_failed_at_s, time.monotonic())
        else:
            self._trials_failed_at_s = math.inf
        if state.since_command_s is not None:
            self._had_majority |= voters.have_majority(self._goal.label)

    def _abort(self, cause: str) -> None:
        # If the group has passed Migrate or lost its leader meanwhile, the next report tells.
        with contextlib.suppress(SwitchRefused, ReadFailed):
            kept_label = self._client.abort_switch()
            if kept_label != self._goal.label:
                raise self._ended_with(kept_label, f"{cause}, so the switch was aborted")

    def _ended_with(self, label: str, cause: str) -> DeploymentFailed:
        """Return the outcome for a group that is to continue with another program."""
        began_s = time.monotonic()
        while time.monotonic() - began_s < START_GRACE_S:
            report = self._report()
            if report and Voters(report, time.monotonic() - began_s).take_commands(label):
                text = f"{cause}. The group continues with {program(label)}: deploy that program"
                return DeploymentFailed(Exit.ABORTED, text)
            time.sleep(POLL_S)
        return DeploymentFailed(Exit.WAITING, f"{cause}. {STILL_OPEN}")

    def _print_once(self, text: str, line: str) -> None:
        """Print a problem's ``line``, unless other members have reported the same ``text``."""
        if text not in self._printed:
            self._printed.add(text)
            erase_progress()
            click.echo(line, err=True)


def _print_result(report: GroupReport) -> None:
    erase_progress()
    click.echo(f"the group runs {program(report.label)}")
    for problem in report.details[report.leader or ""].problems:
        if problem.severity is Severity.ERROR:
            click.echo(f"{report.leader} reports an error: {problem.text}", err=True)
    for member in report.members:
        if member.reachable and member.details and member.details.label != report.label:
            click.echo(f"{member.name} has reported another label: check `raftyard status`")
