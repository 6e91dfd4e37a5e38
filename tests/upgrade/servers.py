"""Three members of any release on given data directories.

Data directories contain the members' peer addresses. They are the same in every run; the members
listen on free ports and dial each other there.
"""

from __future__ import annotations

import json
import sys
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import attrs

from chaos.cluster.process import ManagedProcess
from consensus.launcher.cluster import healthy
from consensus.transport.peerdial import PEER_DIAL_VARIABLE
from tests.interop import free_ports
from tests.upgrade.cluster import MACHINES
from tests.upgrade.releases import PRESENT, Release
from tests.waiting import wait_until_sync

PEERS: Final = {"m0": "127.1.2.1:2380", "m1": "127.1.2.2:2380", "m2": "127.1.2.3:2380"}
"""The address of each member, as the others know it."""

MACHINE: Final = "warehouse:Warehouse"
SNAPSHOT_COUNT: Final = 20
START_TIMEOUT_S: Final = 60.0


def unpack(samples: Path, name: str, directory: Path) -> Any:
    """Put the members' directories of a sample into ``directory``; return what they contain."""
    with tarfile.open(samples / f"{name}.tar.xz") as archive:
        if hasattr(tarfile, "data_filter"):
            archive.extractall(directory, filter="data")
        else:
            archive.extractall(directory)
    return json.loads((samples / f"{name}.json").read_text())


@attrs.define
class Group:
    """Members on the directories ``directory/NAME``.

    Args:
        directory: which holds the data, and gets the logs.
        engine: of the members.
        machine: served by ``raftyard serve``; empty for kvstore.
        release: that runs them.
        snapshot_count: commands between snapshots.
        members: their names; fewer than all of ``PEERS`` for a smaller cluster.
        token: of the cluster, for kvstore.
    """

    directory: Path
    engine: str = "native"
    machine: str = ""
    release: Release = PRESENT
    snapshot_count: int = SNAPSHOT_COUNT
    members: tuple[str, ...] = tuple(PEERS)
    token: str = "stored"
    endpoints: dict[str, str] = attrs.field(factory=dict)
    processes: dict[str, ManagedProcess] = attrs.field(factory=dict)

    def identity_flags(self, member: str) -> list[str]:
        """The flags that say who a member of kvstore is; conversion and restore take them, too."""
        return [
            *("--name", member, "--data-dir", str(self.directory / member)),
            *("--initial-cluster", self._initial_cluster),
            *("--initial-cluster-token", self.token),
            *("--initial-advertise-peer-urls", f"http://{PEERS[member]}"),
        ]

    @contextmanager
    def running(self) -> Iterator[list[str]]:
        """Start all members; yield their client addresses once each serves. SIGTERM ends them."""
        ports = free_ports(2 * len(self.members))
        listen = {member: f"127.0.0.1:{ports.pop()}" for member in self.members}
        dial = ",".join(f"{PEERS[member]}={address}" for member, address in listen.items())
        self.endpoints = {member: f"127.0.0.1:{ports.pop()}" for member in self.members}
        environment = {PEER_DIAL_VARIABLE: dial, "PYTHONPATH": str(MACHINES)}
        for member in self.members:
            words = self._machine_words(member) if self.machine else self._kvstore_words(member)
            words += ["--listen-peer-urls", f"http://{listen[member]}"]
            words += ["--listen-client-urls", f"http://{self.endpoints[member]}"]
            words += ["--snapshot-count", str(self.snapshot_count)]
            command = ["env", "-C", str(self.release.tree), sys.executable, *words]
            log = self.directory / f"{member}.log"
            self.processes[member] = ManagedProcess(member, command, log, environment)
        try:
            for process in self.processes.values():
                process.start()
            for member in self.members:
                wait_until_sync(partial(self._serves, member), START_TIMEOUT_S, member)
            yield list(self.endpoints.values())
        finally:
            for process in self.processes.values():
                process.stop()

    def _serves(self, member: str) -> bool:
        process = self.processes[member]
        assert process.running, f"{member} ended:\n{process.log_tail()}"
        return healthy(self.endpoints[member], path="/hash" if self.machine else "/health")

    @property
    def _initial_cluster(self) -> str:
        return ",".join(f"{member}=http://{PEERS[member]}" for member in self.members)

    def _kvstore_words(self, member: str) -> list[str]:
        client = f"http://{self.endpoints[member]}"
        words = ["-m", "kvstore.cli.server", *self.identity_flags(member), "--engine", self.engine]
        return [*words, "--advertise-client-urls", client, "--bcrypt-cost", "4"]

    def _machine_words(self, member: str) -> list[str]:
        return [
            *("-m", "consensus.cli", "serve", self.machine, "--engine", self.engine),
            *("--name", member, "--data-dir", str(self.directory / member)),
            *("--initial-cluster", self._initial_cluster),
        ]
