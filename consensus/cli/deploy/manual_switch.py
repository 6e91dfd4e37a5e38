"""Runs a deploy command, and watches the group until the deployment has an outcome."""

from __future__ import annotations

import contextlib
import enum
import math
import os
import re
import shutil
import subprocess
import time
from collections.abc import Hashable, Sequence
from pathlib import Path
from typing import Final

import click

from consensus.cli.common import EXIT_FAILED, EXIT_UNKNOWN
from consensus.cli.deploy.decision import (
    START_GRACE_S,
    STILL_OPEN,
    DeployState,
    Goal,
    NextStep,
    Voters,
    decide,
    decide_by_time,
    has_migrated,
    have_all_failed,
)
from consensus.cli.deploy.notices import (
    Notices,
    closing_notices,
    notices,
    reasons_to_wait,
    without_leader,
)
from consensus.cli.deploy.progress import erase_progress, shown_step
from consensus.client.client import SyncClient
from consensus.deployment.switch.messages import program
from consensus.errors import ReadFailed, SwitchRefused
from consensus.report import GroupReport

POLL_S: Final = 0.2
STOP_GRACE_S: Final = 10.0
"""The time between SIGTERM and SIGKILL for the deploy command."""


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
    report = _any_report(client)
    return report if report and report.from_leader else None


def _any_report(client: SyncClient) -> GroupReport | None:
    with contextlib.suppress(ReadFailed):
        return client.report()
    return None


class DeployCommand:
    """The operator's command. It stays in this process group, so it can ask for a password."""

    def __init__(self, words: Sequence[str]) -> None:
        self.words = words
        self.failure = ""
        self.started_s: float | None = None
        self.ended_s: float | None = None
        self._process: subprocess.Popen[bytes] | None = None

    def obstacle(self) -> str:
        """Return why the command certainly cannot be started, or ""."""
        if not self.words:
            return ""
        name = self.words[0]
        if (path := shutil.which(name)) is None:
            return f"{name} is not an executable file"
        interpreter = _interpreter_of(path)
        if interpreter.endswith("\r"):
            return f"{name} has the line endings of Windows (CRLF) instead of LF"
        if interpreter.startswith("/") and not Path(interpreter).exists():
            return f"the interpreter of {name}, {interpreter}, does not exist"
        return ""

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


def _interpreter_of(path: str) -> str:
    """Return the program in the first line of a script, as the system reads it; otherwise ""."""
    with contextlib.suppress(OSError), Path(path).open("rb") as file:
        if found := re.match(rb"#![ \t]*(?:\S*/env[ \t]+)?([^ \t\n]+)", file.readline(1024)):
            return os.fsdecode(found[1])
    return ""


class ManualSwitch:
    """Polls the group and the deploy command, and does what ``decide`` says."""

    def __init__(self, client: SyncClient, command: DeployCommand, goal: Goal) -> None:
        self._client = client
        self._command = command
        self._goal = goal
        self._index = 0
        self._began_s = 0.0
        self._answered_at_s = time.monotonic()
        self._trials_failed_at_s = math.inf
        self._stop_cause = ""
        self._had_majority = False
        self._has_migrated = False
        self._printed: set[Hashable] = set()

    def run(self, index: int) -> None:
        """Return if the deployment has succeeded; otherwise raise ``DeploymentFailed``.

        Args:
            index: of the last step of a switch before this one. Older reports are ignored.
        """
        self._index = index
        self.run_command()
        with shown_step("waiting for the members to load and migrate the data"):
            while not self._step():
                time.sleep(POLL_S)
        if failure := self._stop_cause or self._command.failure:
            raise DeploymentFailed(
                Exit.INCOMPLETE,
                f"the group accepts commands with this program, but {failure}. Fix the cause, and "
                "repeat the deployment",
            )

    def run_command(self) -> None:
        """Run the deploy command, unless it has run already. It has the terminal meanwhile."""
        self._began_s = self._answered_at_s = time.monotonic()
        self._command.start()
        while self._command.ended_s is None:
            self._step()
            self._command.wait(POLL_S)

    def _report(self) -> GroupReport | None:
        report = _any_report(self._client)
        if report is None or report.switch_index < self._index:
            return None
        self._has_migrated |= has_migrated(self._goal, report)
        return report if report.from_leader else None

    def _state(self) -> DeployState:
        now_s = time.monotonic()
        ended_s = self._command.ended_s
        return DeployState(
            elapsed_s=now_s - (self._command.started_s or now_s),
            since_command_s=None if ended_s is None else now_s - ended_s,
            waited_s=0.0 if ended_s is None else now_s - max(ended_s, self._began_s),
            failure=self._command.failure,
            stop_cause=self._stop_cause,
            unanswered_s=now_s - self._answered_at_s,
            trials_failed_s=max(0.0, now_s - self._trials_failed_at_s),
            had_majority=self._had_majority,
            has_migrated=self._has_migrated,
        )

    def _step(self) -> bool:
        """Act on a new report, and return whether the group takes commands with the label."""
        # The times precede the report, so that a slow answer lets no earlier event seem recent.
        state = self._state()
        report = self._report()
        decision = decide(self._goal, report, state)
        self._print_once(notices(self._goal, report, state))
        if report:
            self._note(state.voters(report), state)
        if decision.step is NextStep.ABORT:
            self._abort(decision.text)
            decision = decide_by_time(self._goal, report, state)
        if decision.explains:
            self._print_once(reasons_to_wait(report) if report else without_leader(state))
        match decision.step:
            case NextStep.STOP_COMMAND:
                self._stop_cause = decision.text
                self._command.stop()
            case NextStep.SUCCEED if report:
                self._print_result(report)
            case NextStep.YIELD if report:
                raise self._ended_with(report.label, decision.text)
            case NextStep.FAIL:
                raise DeploymentFailed(Exit.WAITING, decision.text)
        return decision.step is NextStep.SUCCEED

    def _note(self, voters: Voters, state: DeployState) -> None:
        """Keep what later decisions need."""
        self._answered_at_s = time.monotonic()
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
            if report and Voters(report, time.monotonic() - began_s).leader_takes_commands(label):
                text = f"{cause}. The group continues with {program(label)}: deploy that program"
                return DeploymentFailed(Exit.ABORTED, text)
            time.sleep(POLL_S)
        return DeploymentFailed(Exit.WAITING, f"{cause}. {STILL_OPEN}")

    def _print_once(self, lines: Notices) -> None:
        for key, line in lines.items():
            if key not in self._printed:
                self._printed.add(key)
                erase_progress()
                click.echo(line, err=True)

    def _print_result(self, report: GroupReport) -> None:
        erase_progress()
        click.echo(f"the group runs {program(report.label)}")
        self._print_once(closing_notices(self._goal, report))
        for member in report.members:
            if member.reachable and member.details and member.details.label != report.label:
                click.echo(f"{member.name} has reported another label: check `raftyard status`")
