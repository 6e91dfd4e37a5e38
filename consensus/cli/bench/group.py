"""The temporary group of ``raftyard bench --machine``."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import click

from consensus.client.client import SyncClient
from consensus.console.processes import Children
from consensus.errors import ConfigError
from consensus.launcher.cluster import Cluster, Program, tail
from consensus.launcher.guardian import guarded


@contextmanager
def temporary_group(machine: str, engine: str) -> Iterator[list[str]]:
    """Run the members, and yield their endpoints. The leader is first, so clients call it."""
    size, members_text = (1, "one member") if engine == "local" else (3, "three members")
    click.echo(f"Starting {members_text} in {tempfile.gettempdir()}.", err=True)
    directory = Path(tempfile.mkdtemp(prefix="raftyard-bench-"))
    with guarded(directory) as guardian, closing(Children(guardian)) as children:
        program = Program.serve(machine, stores=engine != "local")
        cluster = Cluster(program, directory, size, [f"--engine={engine}"])
        for member in cluster.members:
            with member.log.open("ab") as log:
                member.process = children.spawn(cluster.command(member), log)
        try:
            cluster.wait_ready()
        except RuntimeError:
            failed = min(cluster.members, key=lambda member: member.running)
            raise ConfigError(f"{machine} did not start:\n{tail(failed).strip()}") from None
        with SyncClient(cluster.endpoints) as client:
            leaders = {status.get("leader") for status in client.status().values()}
        members = sorted(cluster.members, key=lambda member: member.name not in leaders)
        yield [member.client for member in members]
