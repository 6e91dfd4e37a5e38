"""A machine to be served in tests, and three real processes that serve it."""

from __future__ import annotations

import signal
import subprocess
from pathlib import Path
from types import TracebackType

from consensus import MethodMachine, Refused, command, query
from consensus.launcher.cluster import Cluster, Program

NAMES = ("ann", "bob", "cas")
MACHINE = "tests.consensus.served:Notes"


class Notes(MethodMachine):
    """Keeps texts in the order in which they were added."""

    def __init__(self) -> None:
        self.notes: list[str] = []

    @command
    def add(self, text: str) -> int:
        if not text:
            raise Refused("a note needs a text")
        self.notes.append(text)
        return len(self.notes)

    @command
    def fail(self) -> None:
        raise RuntimeError("this command is broken")

    @query
    def all(self) -> list[str]:
        return self.notes

    @query
    def find(self, text: str) -> int:
        return self.notes.index(text)  # raises an error that quotes an unknown text


class StrictNotes(Notes, halt_on_error=True):
    """A command that raises stops the members."""


class Remarks(MethodMachine, renamed_from="Notes"):
    """A later release of ``Notes``, which has no ``add``."""

    def __init__(self) -> None:
        self.notes: list[str] = []

    @query
    def all(self) -> list[str]:
        return self.notes


class Served:
    """``size`` processes of ``raftyard serve``. A context manager that ends them all."""

    def __init__(
        self,
        directory: Path,
        *flags: str,
        machine: str = MACHINE,
        size: int = 3,
        peer_scheme: str = "http",
    ) -> None:
        self._cluster = Cluster(Program.serve(machine), directory, names=NAMES[:size])
        self._cluster.peer_scheme = peer_scheme
        self.peers = {member.name: member.peer for member in self._cluster.members}
        self.clients = {member.name: member.client for member in self._cluster.members}
        self.directory = directory
        self.flags = flags
        self.machine = machine
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    @property
    def endpoints(self) -> list[str]:
        return list(self.clients.values())

    def join(self, name: str, peer: str, client: str) -> None:
        """Start a member that was added while the group runs."""
        self.peers[name], self.clients[name] = peer, client
        self._cluster.new_member(name, client, peer)
        self.launch(name, "--initial-cluster-state", "existing")

    def launch(self, name: str, *more: str) -> None:
        """Start one member."""
        member = self._cluster.named(name)
        member.flags = ("--election-timeout=400", "--heartbeat-interval=50", *self.flags, *more)
        self._cluster.program = Program.serve(self.machine)
        self._cluster.launch(member)
        self.processes[name] = member.process

    def log(self, name: str) -> Path:
        """What the member's processes said."""
        return self.directory / f"{name}.log"

    def kill(self, name: str, how: signal.Signals = signal.SIGKILL) -> None:
        """End one member and wait for its end."""
        process = self.processes.pop(name)
        process.send_signal(how)
        process.wait(15)

    def __enter__(self) -> Served:
        for name in self.peers:
            self.launch(name)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for name in list(self.processes):
            self.kill(name)
