"""Checks a program in a child process, because a migration can hang or end its process."""

from __future__ import annotations

import enum
import multiprocessing
import os
import signal
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from consensus.errors import ConsensusError, IncompatibleProgram
from consensus.group.descriptions.findings import Findings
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
        spawning = multiprocessing.get_context("spawn")
        receiver, sender = spawning.Pipe(duplex=False)
        with receiver, tempfile.TemporaryDirectory(prefix="raftyard-") as directory:
            child = spawning.Process(target=_run_child, args=(self, directory, sender))
            with sender:  # only the child keeps it, so the pipe ends with the child
                child.start()
            try:
                if receiver.poll(self.time_limit_s):
                    result: CheckResult = receiver.recv()
                    return result
                error = f"the check takes longer than --check-timeout, {self.time_limit_s:g} s"
            except EOFError:
                child.join()
                error = f"the program has ended the check with the exit code {child.exitcode}"
            finally:
                child.kill()
                child.join()
        return CheckResult(CheckOutcome.NOT_CHECKED, error)


def _run_child(check: Check, directory: str, sender: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles Ctrl-C
    threading.Thread(target=_end_with_parent, daemon=True).start()
    tempfile.tempdir = directory
    try:
        machine = load_machines(check.machines, Path(directory, "machine"))
        findings = check_against(machine, check.against, check.skip_calls, **check.client_options)
        result = _result_of(findings)
    except IncompatibleProgram as error:
        result = CheckResult(CheckOutcome.CANNOT_START, str(error))
    except ConsensusError as error:
        result = CheckResult(CheckOutcome.NOT_CHECKED, str(error))
    sys.stdout.flush()  # the parent kills this process at once
    sender.send(result)


def _end_with_parent() -> None:
    if parent := multiprocessing.parent_process():
        parent.join()
        os._exit(1)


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
