"""``raftyard member create``: ``Replica.create`` for an installer."""

from __future__ import annotations

from pathlib import Path

import click

from consensus.hosting.replica import Replica


@click.command()
@click.argument("address")
@click.option(
    "--data-dir", type=click.Path(path_type=Path), required=True, help="Data directory to set up."
)
@click.option("--join", metavar="ADDRESS", help="Peer address of any member of a running group.")
@click.option(
    "--replace-lost", is_flag=True, help="With --join, replace a lost member that had ADDRESS."
)
@click.option("--restore", metavar="BACKUP", help="Bootstrap the new group from this backup.")
def create(
    address: str, data_dir: Path, join: str | None, replace_lost: bool, restore: str | None
) -> None:
    """Set up the data directory of a member that your program starts with Replica.open.

    ADDRESS is the host:port at which the other members reach it. Without --join, the member
    bootstraps a new group. Until it has started, you can repeat this command to correct a mistake.
    """
    replica = Replica.create(
        data_dir, address, join=join, restore=restore, replace_lost=replace_lost
    )
    click.echo(f"created {replica.name} in {data_dir}")
