"""``raftyard`` commands for backups and for the maintenance of a group."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from consensus.backup.file import BackupInfo, open_backup
from consensus.backup.restore import restore_backup
from consensus.backup.show import write_backup_json
from consensus.cli.common import with_client
from consensus.cli.flags import parse_founders
from consensus.group.failures import notes
from consensus.remote.client import SyncClient
from consensus.types import Consistency

_file = click.argument("file", type=click.Path(path_type=Path))


@click.group()
def backup() -> None:
    """Save, inspect and restore backups."""


@backup.command()
@click.argument("file")
@click.option("--serializable", is_flag=True, help="Need no majority; the member may be behind.")
@with_client
def save(client: SyncClient, file: str, serializable: bool) -> None:
    """Write the state of a running group to FILE, or with - to standard output."""
    if file == "-" and sys.stdout.isatty():
        raise click.UsageError("A backup is binary: redirect the output to a file or a pipe.")
    consistency = Consistency.SERIALIZABLE if serializable else Consistency.LINEARIZABLE
    info = client.backup(sys.stdout.buffer if file == "-" else file, consistency=consistency)
    click.echo(f"saved {_summary(Path(file), info)}", err=file == "-")


@backup.command()
@_file
def verify(file: Path) -> None:
    """Check the checksum of a backup."""
    with open_backup(file) as opened:
        click.echo(f"verified {_summary(file, opened.info)}")


@backup.command()
@_file
def show(file: Path) -> None:
    """Print the state in a backup as JSON. The machines' classes are not needed."""
    write_backup_json(file, sys.stdout)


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
    members = parse_founders(initial_cluster)
    info = restore_backup(file, name, members, data_dir, cluster=initial_cluster_token)
    click.echo(f"restored {_summary(file, info)} for the member {name}")


def _summary(file: Path, info: BackupInfo) -> str:
    return f"{file} (index {info.index}, taken {info.created})"


@click.command()
@click.argument("name", required=False)
@with_client
def snapshot(client: SyncClient, name: str | None) -> None:
    """Let the member NAME write a snapshot and shorten its log."""
    index = client.save_snapshot(name)
    click.echo(f"saved a snapshot at index {index}")


@click.command()
@click.argument("index", type=click.IntRange(min=1), required=False)
@click.option(
    "--data-dir",
    "directories",
    type=click.Path(path_type=Path),
    multiple=True,
    help="The directory of a stopped member, instead of --endpoints. Repeat it for several.",
)
@click.option("--force", is_flag=True, help="Also if a directory has stopped at another command.")
@with_client
def skip(client: SyncClient, index: int | None, directories: tuple[Path, ...], force: bool) -> None:
    """Let the group continue without the command at INDEX.

    The command may have been acknowledged; its effect is lost on all members. Without INDEX, this
    only prints the index at which the member of each --data-dir has stopped.
    """
    if index is None:
        if not directories:
            raise click.UsageError("Missing argument INDEX; `raftyard status` shows it.")
        for directory in directories:
            click.echo(f"{directory} has stopped at index {notes.stopped_at(directory)}")
        return
    for directory in directories:
        notes.skip_entry(directory, index, force=force)
        click.echo(f"{directory}: the command at index {index} is skipped at the next start")
    if not directories:
        client.skip_entry(index)
        click.echo(f"the command at index {index} is skipped as soon as a majority runs")
    click.echo(f"warning: {notes.SKIP_WARNING}", err=True)


@click.command()
@with_client
def activate(client: SyncClient) -> None:
    """Activate the version that each machine declares, and run its migrations.

    Afterwards a release with an earlier version cannot be started.
    """
    for name, version in client.activate_versions().items():
        click.echo(f"{name}: version {version} is active")


@click.command("transfer-leadership")
@click.argument("name", required=False)
@with_client
def transfer_leadership(client: SyncClient, name: str | None) -> None:
    """Make NAME the leader, or else any other voter."""
    leader = client.transfer_leadership(name)
    click.echo(f"{leader} is the leader")


@click.command("correct-time")
@with_client
def correct_time(client: SyncClient) -> None:
    """Set the group's time back to the wall clocks of a majority."""
    click.echo(f"the time of the group was set back by {abs(client.correct_time()):.3f} s")


COMMANDS = (backup, snapshot, skip, activate, transfer_leadership, correct_time)
