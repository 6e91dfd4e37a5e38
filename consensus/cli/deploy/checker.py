"""Checks a program in a child process, because a migration can hang or end its process."""

from __future__ import annotations

import enum
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from consensus.errors import ConsensusError, IncompatibleProgram
from consensus.group.descriptions.findings import Findings
from consensus.hosting.program.child import run_in_child
from consensus.hosting.program.compatibility import check_against
from consensus.hosting.program.loading import load_machines

TIME_LIMIT_S: Final = 600.0


class CheckOutcome(enum.StrEnum):
    """The outcomes of a check, as ``raftyard check`` prints them."""

    CANNOT_START = "cannot start"
    NOT_CHECKED = "not checked"
    NEEDS_SWITCH = "needs a switch or a version"
    FITS_SWITCH = "no obstacle found for a switch to the new label"
    FITS_RESTART = "no obstacle found for a rolling restart"


class CheckResult(NamedTuple):
    """What a check has found.

    Args:
        error: why the program cannot start, or was not checked.
        lacks_migration: stored values keep a former type, and no new version converts them.
    """

    verdict: CheckOutcome
    error: str = ""
    warnings: Sequence[str] = ()
    lacks_migration: bool = False
    notes: Sequence[str] = ()

    def print_findings(self) -> None:
        for warning in self.warnings:
            click.echo(f"warning: {warning}", err=True)
        for note in self.notes:
            click.echo(f"note: {note}", err=True)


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
            return run_in_child(self._run_here, self.time_limit_s)
        except subprocess.TimeoutExpired:
            error = f"the check takes longer than --check-timeout, {self.time_limit_s:g} s"
        except subprocess.CalledProcessError as ended:
            error = f"the program has ended the check with the exit code {ended.returncode}"
        return CheckResult(CheckOutcome.NOT_CHECKED, error)

    def _run_here(self, directory: Path) -> CheckResult:
        try:
            machine = load_machines(self.machines, directory / "machine")
            findings = check_against(machine, self.against, self.skip_calls, **self.client_options)
        except IncompatibleProgram as error:
            return CheckResult(CheckOutcome.CANNOT_START, str(error))
        except ConsensusError as error:
            return CheckResult(CheckOutcome.NOT_CHECKED, str(error))
        return _result_of(findings)


def _result_of(findings: Findings) -> CheckResult:
    warnings = findings.all_warnings()
    if findings.lacks_trial:
        return CheckResult(CheckOutcome.NOT_CHECKED, "the migrations have not run", warnings)
    if findings.changes_label:
        verdict = CheckOutcome.FITS_SWITCH
    elif findings.obstacles:
        verdict = CheckOutcome.NEEDS_SWITCH
    else:
        verdict = CheckOutcome.FITS_RESTART
    return CheckResult(verdict, "", warnings, findings.lacks_migration, findings.notes)
