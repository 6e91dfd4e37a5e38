"""``raftyard`` commands for backups and for the maintenance of a group."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from consensus.cli.common import EXIT_FAILED, client_options, fail, run_with_client
from consensus.cli.flags import parse_founders
from consensus.errors import ConsensusError
from consensus.hosting.backup import BackupInfo, open_backup
from consensus.hosting.backup_json import write_backup_json
from consensus.hosting.restore import restore_backup
from consensus.types import Consistency

_file = click.argument("file", type=click.Path(path_type=Path))


@click.group()
def backup() -> None:
    """Save, inspect and restore backups."""


@backup.command()
@_file
@click.option("--serializable", is_flag=True, help="Need no majority; the member may be behind.")
@client_options
def save(file: Path, serializable: bool, endpoints: str, timeout_s: float) -> None:
    """Write the state of a running group to FILE."""
    consistency = Consistency.SERIALIZABLE if serializable else Consistency.LINEARIZABLE
    info = run_with_client(
        endpoints, lambda client: client.backup(file, consistency=consistency, timeout_s=timeout_s)
    )
    click.echo(f"saved {_summary(file, info)}")


@backup.command()
@_file
def verify(file: Path) -> None:
    """Check the checksum of a backup."""
    try:
        with open_backup(file) as opened:
            click.echo(f"verified {_summary(file, opened.info)}")
    except ConsensusError as error:
        fail(error)


@backup.command()
@_file
def show(file: Path) -> None:
    """Print the state in a backup as JSON. The machines' classes are not needed."""
    try:
        write_backup_json(file, sys.stdout)
    except ConsensusError as error:
        fail(error)


@backup.command()
@_file
@click.option("--name", required=True, help="This member's name in the new group.")
@click.option("--initial-cluster", required=True, help="All new members: name=http://host:port,...")
@click.option("--data-dir", type=click.Path(path_type=Path), help="Default: NAME.raftyard.")
@click.option("--initial-cluster-token", help="[default: that of the saved group]")
def restore(
    file: Path,
    name: str,
    initial_cluster: str,
    data_dir: Path | None,
    initial_cluster_token: str | None,
) -> None:
    """Create the data directory of one member of a new group.

    Run it for each member, with the same FILE and --initial-cluster.
    """
    try:
        members = parse_founders(initial_cluster)
        info = restore_backup(file, name, members, data_dir, cluster=initial_cluster_token)
    except ConsensusError as error:
        fail(error)
    click.echo(f"restored {_summary(file, info)} for the member {name}")


def _summary(file: Path, info: BackupInfo) -> str:
    return f"{file} (index {info.index}, taken {info.created})"


@click.command()
@click.argument("name", required=False)
@client_options
def snapshot(name: str | None, endpoints: str, timeout_s: float) -> None:
    """Let the member NAME write a snapshot and shorten its log."""
    index = run_with_client(endpoints, lambda client: client.save_snapshot(name, timeout_s))
    click.echo(f"saved a snapshot at index {index}")


@click.command("transfer-leadership")
@click.argument("name", required=False)
@client_options
def transfer_leadership(name: str | None, endpoints: str, timeout_s: float) -> None:
    """Make NAME the leader, or else any other voter."""
    leader = run_with_client(endpoints, lambda client: client.transfer_leadership(name, timeout_s))
    click.echo(f"{leader} is the leader")


@click.command()
@client_options
def health(endpoints: str, timeout_s: float) -> None:
    """Check each member. Exits with 1 unless all are ready and have no problems."""
    found = run_with_client(endpoints, lambda client: client.health(timeout_s))
    for endpoint, each in found.items():
        click.echo(f"{endpoint}: {'healthy' if each else '; '.join(each.problems) or 'not ready'}")
    if not all(found.values()):
        sys.exit(EXIT_FAILED)


COMMANDS = (backup, snapshot, transfer_leadership, health)
