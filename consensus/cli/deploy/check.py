"""``raftyard check`` and ``raftyard label``, which examine a program before its deployment."""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import click

from consensus.cli.common import EXIT_FAILED, client_settings, fail, tls_options
from consensus.cli.deploy.checker import TIME_LIMIT_S, Check, CheckOutcome
from consensus.errors import ConsensusError
from consensus.hosting.deployment.compatibility import program_label
from consensus.hosting.deployment.loading import load_machines
from consensus.machines.source.sources import source_files
from consensus.services.descriptions.findings import Finding

EXIT_NOT_CHECKED: Final = 2
_TIME_LIMIT_S_MAX: Final = 7 * 24 * 3600


def check_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add ``--skip-call`` and ``--check-timeout``."""
    skip_call = click.option(
        "--skip-call",
        "skip_calls",
        metavar="NAME",
        multiple=True,
        help="Assume that the members run with this --skip-call flag. You still have to pass it "
        "to `raftyard serve` yourself.",
    )
    check_timeout = click.option(
        "--check-timeout",
        type=click.FloatRange(0, _TIME_LIMIT_S_MAX, clamp=True),
        default=TIME_LIMIT_S,
        show_default=True,
        help="Timeout in seconds for the whole compatibility check, including migrations.",
    )
    return skip_call(check_timeout(command))


@click.command()
@click.argument("machines", metavar="[NAME=]MODULE:MACHINE...", nargs=-1, required=True)
@click.option(
    "--against",
    metavar="BACKUP|DIRECTORY|ADDRESS",
    required=True,
    help="The data to check: a backup, a member's data directory, or a group's client addresses "
    "separated by commas.",
)
@check_options
@click.option("--strict", is_flag=True, help="Treat warnings as failures.")
@click.option(
    "--accept", metavar="CODE", multiple=True, help="Exempt a kind of warning from --strict."
)
@click.option(
    "--timeout", default=30.0, show_default=True, help="Seconds to wait for the group to answer."
)
@tls_options
def check(
    machines: tuple[str, ...],
    against: str,
    skip_calls: tuple[str, ...],
    strict: bool,
    accept: tuple[str, ...],
    check_timeout: float,
    **options: Any,
) -> None:
    """Check that a release is compatible with stored data.

    The check also tells you how to deploy the release, and does not change the data. List all your
    state machines, as in `raftyard check shop:Shop statemachines:Locks`, or name a function that
    returns their MachineSet.

    New SQL scripts and migrations are run on a temporary copy of the data. If you check a data
    directory, they can run only if its member was shut down cleanly.

    The last line is the verdict: "cannot start" (exit code 1), "blocked" or "needs a switch or a
    version" (warnings, exit code 0), or "no obstacle found" (0). The exit code is 2 if the code or
    the data cannot be read, or if the migrations could not be run to a result.
    """
    try:
        settings = client_settings(options)
    except ConsensusError as error:
        fail(f"not checked: {error}", EXIT_NOT_CHECKED)
    result = Check(machines, against, skip_calls, settings, check_timeout).run()
    result.print_findings()
    if result.verdict is CheckOutcome.NOT_CHECKED:
        fail(f"not checked: {result.error}", EXIT_NOT_CHECKED)
    if result.error:
        click.echo(f"raftyard: {result.error}", err=True)
    else:
        is_blocked = result.verdict is CheckOutcome.BLOCKED
        caveat = ", but a warning above blocks the deployment" if is_blocked else ""
        click.echo(f"members would start with the data in {against}{caveat}")
    click.echo(f"verdict: {result.verdict}")
    if result.error:
        sys.exit(EXIT_FAILED)
    if strict:
        _fail_for_warnings(result.warnings, accept)


def _fail_for_warnings(warnings: Sequence[Finding], accepted: Sequence[str]) -> None:
    if any(each.severity == "blocker" for each in warnings):
        sys.exit(EXIT_FAILED)
    if codes := sorted({each.code for each in warnings}.difference(accepted)):
        flags = " ".join(f"--accept {code}" for code in codes)
        fail(f"resolve the warnings above. If they are harmless, pass {flags}")


@click.command("label")
@click.argument("machines", metavar="[NAME=]MODULE:MACHINE...", nargs=-1, required=True)
@click.option(
    "--files", is_flag=True, help="Also list the files that the label covers, with their hashes."
)
def show_label(machines: tuple[str, ...], files: bool) -> None:
    """Print the label (build ID) of a release.

    To find out why two installations have different labels, run this command with --files in both,
    and compare the output.
    """
    label = load_label(machines)
    if files:
        for file in source_files(label):
            click.echo(str(file))
    click.echo(label)


def load_label(machines: tuple[str, ...]) -> str:
    """Import a program, and return its label."""
    with tempfile.TemporaryDirectory(prefix="raftyard-") as directory:
        return program_label(load_machines(machines, Path(directory)))
