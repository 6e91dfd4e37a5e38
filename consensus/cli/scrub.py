"""``raftyard backup scrub``."""

from __future__ import annotations

import tempfile
from pathlib import Path

import click

from consensus.backup.scrub import scrub_backup
from consensus.hosting.deployment.loading import load_machines


@click.command()
@click.argument("source", type=click.Path(path_type=Path))
@click.argument("target", type=click.Path(path_type=Path))
@click.option(
    "--machine",
    "machines",
    metavar="[NAME=]MODULE:MACHINE",
    multiple=True,
    help="The group's state machine, which declares the dropped values and SQL functions. Can be "
    "repeated.",
)
def scrub(source: Path, target: Path, machines: tuple[str, ...]) -> None:
    """Copy the backup SOURCE to TARGET, leaving out deleted and dropped data.

    To erase that data from a group, restore TARGET into empty data directories.
    """
    with tempfile.TemporaryDirectory(prefix="raftyard-") as directory:
        machine = load_machines(machines, Path(directory)) if machines else None
        report = scrub_backup(source, target, machine)
    for line in report.removed:
        click.echo(f"removed {line}")
    for line in report.kept:
        click.echo(f"kept {line}")
    click.echo(f"saved {target}")
