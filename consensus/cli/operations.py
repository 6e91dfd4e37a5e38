"""``raftyard`` commands for the maintenance of a group."""

from __future__ import annotations

from pathlib import Path

import click

from consensus.cli.common import with_client
from consensus.group.failures import notes
from consensus.remote.client import SyncClient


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
