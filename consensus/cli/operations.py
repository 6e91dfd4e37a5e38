"""``raftyard`` commands for the maintenance of a group."""

from __future__ import annotations

from pathlib import Path

import click

from consensus.cli.common import with_client
from consensus.client.client import SyncClient
from consensus.services.failures import notes


@click.command()
@click.argument("name", required=False)
@with_client
def snapshot(client: SyncClient, name: str | None) -> None:
    """Write a snapshot on member NAME and compact its log."""
    index = client.save_snapshot(name)
    click.echo(f"saved a snapshot at index {index}")


@click.command()
@click.argument("index", type=click.IntRange(min=1), required=False)
@click.option(
    "--data-dir",
    "directories",
    type=click.Path(path_type=Path),
    multiple=True,
    help="Data directory of a stopped member, to use instead of --endpoints. Can be repeated.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Accept INDEX even if the directory's member stopped at a different command.",
)
@with_client
def skip(client: SyncClient, index: int | None, directories: tuple[Path, ...], force: bool) -> None:
    """Skip a command that has paused or halted members.

    This is a last resort, because the command at INDEX may already have been acknowledged to its
    caller. The group continues from the state of one member that asked for the skip, and members
    that applied the command lose its effect. However, any changes that the command made on that one
    member before it failed can remain.

    Without INDEX, this only prints the index at which the member of each --data-dir stopped.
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
    click.echo(
        "warning: the command may have been acknowledged. Members that applied it lose its effect, "
        "but changes that it made before it failed can remain",
        err=True,
    )


@click.command()
@with_client
def activate(client: SyncClient) -> None:
    """Migrate to new schema versions and activate them.

    Each state machine moves to the version that its class declares. Afterwards, you can no longer
    start a release that has an older version.
    """
    for name, version in client.activate_versions().items():
        click.echo(f"{name}: version {version} is active")


@click.command("transfer-leadership")
@click.argument("name", required=False)
@with_client
def transfer_leadership(client: SyncClient, name: str | None) -> None:
    """Transfer leadership to NAME, or to any other voter."""
    leader = client.transfer_leadership(name)
    click.echo(f"{leader} is the leader")


@click.command("correct-time")
@with_client
def correct_time(client: SyncClient) -> None:
    """Set the group's time back to match the wall clocks.

    The group's time never moves backwards automatically. Use this command if it is ahead of the
    clocks of a majority of the members, and those clocks are right.
    """
    click.echo(f"the time of the group was set back by {abs(client.correct_time()):.3f} s")
