"""Checks a program in a child process, because a migration can hang or end its process."""

from __future__ import annotations

import enum
import math
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from consensus.cli.deploy.progress import erase_progress, shown_progress
from consensus.errors import ConsensusError, IncompatibleProgram
from consensus.hosting.deployment.child import run_in_child
from consensus.hosting.deployment.compatibility import check_against, program_has_auto_switch
from consensus.hosting.deployment.loading import load_machines
from consensus.machines.commands.row_migrations import failed_row
from consensus.machines.outcomes.tracebacks import FAILURE_LISTENERS
from consensus.runtime.progress import COPYING, LOADING, MIGRATING
from consensus.runtime.timeouts import TRIAL_TIMEOUT_S
from consensus.services.descriptions.findings import Finding, Findings
from consensus.services.descriptions.severities import FindingKind

TIME_LIMIT_S: Final = 600.0
TRIAL_MARGIN: Final = 2
"""A member's trial may take so many times as long as that of the check."""


class CheckOutcome(enum.StrEnum):
    """The outcomes of a check, as ``raftyard check`` prints them."""

    CANNOT_START = "cannot start"
    NOT_CHECKED = "not checked"
    NEEDS_SWITCH = "needs a switch or a version"
    BLOCKED = "blocked"
    FITS_SWITCH = "no obstacle found for a switch to the new label"
    FITS_RESTART = "no obstacle found for a restart under the same label"


class CheckResult(NamedTuple):
    """What a check has found.

    Args:
        error: why the program cannot start, or was not checked.
        durations: how long loading and migrating have taken, and what wait follows from that.
        blocker: why a deployment requires ``--force``, or "".
    """

    verdict: CheckOutcome
    error: str = ""
    warnings: Sequence[Finding] = ()
    notes: Sequence[str] = ()
    durations: str = ""
    blocker: str = ""

    def print_findings(self) -> None:
        for warning in self.warnings:
            click.echo(f"warning: {warning}", err=True)
        for note in self.notes:
            click.echo(f"note: {note}", err=True)
        if self.durations:
            click.echo(f"time: {self.durations}", err=True)


class Check(NamedTuple):
    """The arguments of ``check_against``, with the names of the machines."""

    machines: tuple[str, ...]
    against: str
    skip_calls: tuple[str, ...]
    client_options: Mapping[str, Any]
    time_limit_s: float

    def run(self) -> CheckResult:
        """Return the result, and leave neither a process nor a copy of the data."""
        try:
            if getattr(sys, "frozen", False):  # a bundled program has no interpreter for a child
                with tempfile.TemporaryDirectory(prefix="raftyard-") as directory:
                    return self._run_here(Path(directory))
            return run_in_child(self._run_here, self.time_limit_s)
        except subprocess.TimeoutExpired:
            error = f"the check takes longer than --check-timeout, {self.time_limit_s:g} s"
        except subprocess.CalledProcessError as ended:
            error = f"the program has ended the check with the exit code {ended.returncode}"
        finally:
            erase_progress()
        return CheckResult(CheckOutcome.NOT_CHECKED, error)

    def _run_here(self, directory: Path) -> CheckResult:
        FAILURE_LISTENERS.append(_print_message)
        try:
            machine = load_machines(self.machines, directory / "machine")
            with shown_progress() as progress:
                findings = check_against(
                    machine, self.against, self.skip_calls, progress, **self.client_options
                )
        except IncompatibleProgram as error:
            return CheckResult(CheckOutcome.CANNOT_START, str(error))
        except ConsensusError as error:
            return CheckResult(CheckOutcome.NOT_CHECKED, str(error))
        finally:
            FAILURE_LISTENERS.remove(_print_message)
        return _result_of(findings, progress.seconds, program_has_auto_switch(machine))


def _print_message(error: BaseException) -> None:
    """Show a person the message of an exception. It can quote stored values, so no log gets it."""
    erase_progress()
    is_shown = sys.stderr.isatty() or getattr(error, "is_loggable", False)
    message = error if is_shown else "only a terminal shows the message"
    click.echo(f"{type(error).__name__}: {message}", err=True)
    if row := failed_row(error):
        key = repr(row.key) if sys.stderr.isatty() else "only a terminal shows it"
        click.echo(f"key of the row: {key}", err=True)


def _result_of(
    findings: Findings, seconds: Mapping[str, float], has_auto_switch: bool
) -> CheckResult:
    warnings = findings.warnings()
    blocker = findings.blocker_summary()
    if findings.has(FindingKind.NOT_CHECKED):
        return CheckResult(CheckOutcome.NOT_CHECKED, FindingKind.NOT_CHECKED.summary, warnings)
    if blocker:
        verdict = CheckOutcome.BLOCKED
        if findings.has(FindingKind.CHANGED_CODE):
            verdict = CheckOutcome.NEEDS_SWITCH
    elif findings.changes_label:
        verdict = CheckOutcome.FITS_SWITCH
    else:
        verdict = CheckOutcome.FITS_RESTART
    durations = describe_durations(
        seconds,
        is_switch=findings.changes_label,
        has_auto_switch=has_auto_switch,
        has_only_rows=findings.has(FindingKind.SHORT_PAUSE),
    )
    return CheckResult(verdict, "", warnings, findings.notes(), durations, blocker)


def describe_durations(
    seconds: Mapping[str, float],
    *,
    is_switch: bool,
    has_auto_switch: bool = False,
    has_only_rows: bool = False,
) -> str:
    """Return the durations of a check's steps, and the wait on members that are as fast."""
    load_s, migrate_s = seconds.get(LOADING, 0.0), seconds.get(MIGRATING)
    took = f"loading the data takes {load_s:.1f} s"
    if migrate_s is not None:
        took += f", and migrating it {migrate_s:.1f} s"
    if is_switch:
        # A member runs each migration twice: in its trial on a copy, and then on its state.
        wait_s = load_s if migrate_s is None else load_s + seconds[COPYING] + 2 * migrate_s
        wait = f"commands wait for the restart of the members and about {wait_s:.1f} s more"
        if has_auto_switch and has_only_rows:
            wait = f"in a rollout, commands wait for the state transfer plus about {load_s:.1f} s"
        elif has_auto_switch:
            wait = f"in a rollout, commands wait for the state transfer plus up to {wait_s:.1f} s"
    elif migrate_s is None:
        wait = "each member needs that time at startup"
    else:
        wait = f"commands wait about {migrate_s:.1f} s after the last member's restart"
    text = f"{took}. On hosts as fast as this one, {wait}"
    if is_switch and migrate_s is not None:
        trial_limit_s = TRIAL_MARGIN * (seconds[COPYING] + migrate_s)
        if has_only_rows:  # one trial converts each row twice
            trial_limit_s += TRIAL_MARGIN * migrate_s
        if trial_limit_s > TRIAL_TIMEOUT_S:
            text += f". Give the members --trial-timeout {math.ceil(trial_limit_s)}"
    return text
