"""``raftyard diff`` shows where the states of members differ."""

from __future__ import annotations

import sys
from typing import Final

import click

from consensus.cli.common import EXIT_FAILED, fail, timeout_s, with_client
from consensus.client.client import SyncClient
from consensus.client.states import read_states
from consensus.errors import ConsensusError

EXIT_NOT_COMPARED: Final = 2


@click.command()
@with_client
def diff(client: SyncClient) -> None:
    """Compare the states of the members at --endpoints.

    Prints the first values that differ. The members are compared at the same log index, while the
    group keeps applying commands. You do not need the state machine classes, but all the states
    must fit in this host's memory.

    Exits with 1 if the states differ, and with 2 if a state cannot be read.
    """
    from consensus.backup.statediff import differing_parts  # it needs sqlite3

    reading = read_states(client._operations, timeout_s())
    try:
        index, snapshots = client._get_dispatcher().portal.run(reading, writes=False)
    except ConsensusError as error:
        fail(f"not compared: {error}", EXIT_NOT_COMPARED)
    parts = differing_parts(snapshots, falls_back_to_bytes=False)
    paths = next(iter(parts.values()))
    verdict = "differ" if paths else "have the same values"
    click.echo(f"the states of {', '.join(parts)} {verdict} at index {index}")
    for path in paths:
        click.echo(f"\n{path}")
        for member, values in parts.items():
            click.echo(f"  {member}: {values[path]}")
    if paths:
        sys.exit(EXIT_FAILED)
