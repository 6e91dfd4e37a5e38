"""The temporary group of ``raftyard bench --machine``."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from consensus.console.processes import Children
from consensus.errors import ConfigError
from consensus.launcher.cluster import Cluster, Program, tail
from consensus.launcher.guardian import guarded
from consensus.remote.client import SyncClient


@contextmanager
def temporary_group(machine: str) -> Iterator[list[str]]:
    """Run three members, and yield their endpoints. The leader is first, so clients call it."""
    directory = Path(tempfile.mkdtemp(prefix="raftyard-bench-"))
    with guarded(directory) as guardian, closing(Children(guardian)) as children:
        cluster = Cluster(Program.serve(machine), directory)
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
