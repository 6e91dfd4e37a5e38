"""``raftyard check``: whether a program can use the data of a group."""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path
from typing import Final

import click

from consensus.cli.common import EXIT_FAILED, fail
from consensus.cli.flags import read_secret
from consensus.cli.inspection import _load
from consensus.errors import ConsensusError, IncompatibleProgram
from consensus.group.checks.findings import Findings
from consensus.hosting.compatibility import check_against

EXIT_NOT_CHECKED: Final = 2


@click.command()
@click.argument("machines", metavar="[NAME=]MODULE:MACHINE...", nargs=-1, required=True)
@click.option(
    "--against",
    metavar="BACKUP|DIRECTORY|ADDRESS",
    required=True,
    help="A backup, a member's data directory, or client addresses separated by commas.",
)
@click.option("--skip-call", "skip_calls", metavar="NAME", multiple=True, help="See `serve`.")
@click.option("--strict", is_flag=True, help="Also fail for a warning.")
@click.option("--timeout", default=30.0, show_default=True, help="Seconds to wait for a group.")
@click.option(
    "--secret-file",
    metavar="PATH",
    envvar="RAFTYARD_SECRET_FILE",
    help="File with the group's secret.  [default: the value of RAFTYARD_SECRET]",
)
@click.option("--cacert", metavar="PATH", envvar="RAFTYARD_CACERT", help="CA of the members.")
@click.option("--cert", metavar="PATH", envvar="RAFTYARD_CERT", help="This client's certificate.")
@click.option("--key", metavar="PATH", envvar="RAFTYARD_KEY", help="Private key of --cert.")
def check(
    machines: tuple[str, ...],
    against: str,
    skip_calls: tuple[str, ...],
    strict: bool,
    timeout: float,
    secret_file: str | None,
    **files: str | None,
) -> None:
    """Check whether a program can use stored data, and how to deploy it. Nothing is changed.

    Against a backup or a group, the new scripts and migrations run on a temporary copy.

    The last line is the verdict: "cannot start" (exit code 1), "needs a switch or a version" (a
    warning, exit code 0) or "no obstacle found" (0). The exit code is 2 if the program or the data
    cannot be read.
    """
    try:
        secret = read_secret(secret_file) if secret_file or not any(files.values()) else None
        with tempfile.TemporaryDirectory(prefix="raftyard-") as temporary:
            machine = _load(machines, Path(temporary))
            findings = check_against(
                machine, against, skip_calls, secret=secret, operation_timeout_s=timeout, **files
            )
    except IncompatibleProgram as error:
        click.echo(f"raftyard: {error}", err=True)
        click.echo("verdict: cannot start")
        sys.exit(EXIT_FAILED)
    except ConsensusError as error:
        fail(f"not checked: {error}", EXIT_NOT_CHECKED)
    warnings = findings.all_warnings()
    for warning in warnings:
        click.echo(f"warning: {warning}", err=True)
    for note in findings.notes:
        click.echo(f"note: {note}", err=True)
    click.echo(f"members would start with the data in {against}")
    click.echo(f"verdict: {_verdict(findings)}")
    if warnings and strict:
        sys.exit(EXIT_FAILED)


def _verdict(findings: Findings) -> str:
    if findings.changes_label:
        return "no obstacle found for a switch to the new label"
    if findings.obstacles:
        return "needs a switch or a version"
    return "no obstacle found for a rolling restart"
