"""``raftyard backup``: save, inspect and restore backups."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Final

import click

from consensus.backup.file import BackupInfo, open_backup
from consensus.backup.objects.location import name_of
from consensus.backup.restore import restore_backup
from consensus.backup.show import write_backup_json
from consensus.cli.common import serializable_option, with_client
from consensus.cli.flags import parse_founders
from consensus.client.client import SyncClient
from consensus.runtime.commands import LazyCommands
from consensus.types import Consistency

OTHER_COMMANDS: Final = {
    "extract": "consensus.cli.inspection:extract",
    "scrub": "consensus.cli.scrub:scrub",
}

_file = click.argument("file", type=click.Path(path_type=Path))


@click.group(commands=LazyCommands(OTHER_COMMANDS))
def backup() -> None:
    """Save, inspect and restore backups."""


@backup.command()
@click.argument("file")
@serializable_option
@with_client
def save(client: SyncClient, file: str, serializable: bool) -> None:
    """Save the state of a running group to FILE. Use - for standard output."""
    if file == "-" and sys.stdout.isatty():
        raise click.UsageError("A backup is binary: redirect the output to a file or a pipe.")
    consistency = Consistency.SERIALIZABLE if serializable else Consistency.LINEARIZABLE
    info = client.backup(sys.stdout.buffer if file == "-" else file, consistency=consistency)
    click.echo(f"saved {_summary(Path(file), info)}", err=file == "-")


@backup.command()
@_file
def verify(file: Path) -> None:
    """Check the checksum of a backup.

    FILE can be an s3://, gs:// or az:// URL, as in every command that reads a backup. For the URL
    of a folder, the error lists the newest backups.
    """
    with open_backup(file) as opened:
        click.echo(f"verified {_summary(file, opened.info)}")


@backup.command()
@_file
def show(file: Path) -> None:
    """Print the state in a backup as JSON. This does not need your state machine classes."""
    write_backup_json(file, sys.stdout)


@backup.command()
@_file
@click.option("--name", required=True, help="This member's name in the new group.")
@click.option(
    "--initial-cluster",
    required=True,
    help="All members of the new group: name=http://host:port,...",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path),
    help="Data directory to create.  [default: NAME.raftyard]",
)
@click.option(
    "--initial-cluster-token",
    help="Name of the new group.  [default: the name stored in the backup]",
)
def restore(
    file: Path,
    name: str,
    initial_cluster: str,
    data_dir: Path | None,
    initial_cluster_token: str | None,
) -> None:
    """Restore a backup into the data directory of one member of a new group.

    Run this command once for each member, with the same FILE and --initial-cluster.
    """
    members = parse_founders(initial_cluster)
    info = restore_backup(file, name, members, data_dir, cluster=initial_cluster_token)
    click.echo(f"restored {_summary(file, info)} for the member {name}")


def _summary(file: Path, info: BackupInfo) -> str:
    return f"{name_of(file)} (index {info.index}, taken {info.created})"
