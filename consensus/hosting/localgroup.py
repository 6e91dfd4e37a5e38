"""A group of ``raftyard serve`` processes on this machine, for examples and tests."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from consensus.client.client import SyncClient
from consensus.errors import ConsensusError
from consensus.launcher.cluster import Cluster, Program
from consensus.types import NodeId

NAMES: Final = ("ann", "bob", "cas")


class LocalGroup:
    """A group whose members are processes on loopback, with data in a temporary directory.

    Example::

        with LocalGroup("counter:Counter", Path(__file__).parent) as group:
            proxy(group.client, Counter, timeout_s=20).add(1)
            group.kill(group.leader())

    Args:
        machine: "module:Machine", as for ``raftyard serve``.
        directory: working directory of the processes, which contains that module.
        names: the members' names.

    Attributes:
        client: a ``SyncClient`` for all members. It is closed when the ``with`` block ends.
    """

    def __init__(self, machine: str, directory: Path, names: Sequence[NodeId] = NAMES) -> None:
        self._data = tempfile.TemporaryDirectory(prefix="raftyard-")
        self._cluster = Cluster(
            Program.serve(machine, directory), Path(self._data.name), names=names
        )
        self.client = SyncClient(self._cluster.endpoints)

    def __enter__(self) -> LocalGroup:
        for member in self._cluster.members:
            self.start(member.name)
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.client.close()
        self._cluster.stop()
        self._data.cleanup()

    def start(self, name: NodeId) -> None:
        """Start a member. After ``kill``, this restarts the member with its existing data."""
        self._cluster.launch(self._cluster.named(name))

    def kill(self, name: NodeId) -> None:
        """Kill a member with SIGKILL."""
        self._cluster.kill(self._cluster.named(name))

    def leader(self) -> NodeId:
        """Return the name of the leader.

        Raises:
            ConsensusError: no member knows a leader.
        """
        found = [status for status in self.client.status().values() if status.get("leader")]
        if not found:
            raise ConsensusError("no member knows a leader; retry after the election")
        return str(max(found, key=lambda status: int(status["term"]))["leader"])
