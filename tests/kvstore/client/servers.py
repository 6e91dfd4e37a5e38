"""Real servers for the client's tests: etcd and kvstore, single or in threes, as processes.

Both take the same flags, so that one helper starts either.
"""

from __future__ import annotations

import contextlib
import re
import signal
import ssl
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import attrs

from consensus.launcher.processes import spawn, stop_all
from consensus.runtime.net.addresses import split_address
from tests.clusters import Cluster, Program, healthy
from tests.interop import require_program
from tests.waiting import wait_until_sync

START_TIMEOUT_S = 30.0


def program_of(kind: str) -> Program:
    """Return the server ``etcd`` or ``kvstore``."""
    if kind == "etcd":
        return Program("infra", (require_program("etcd"), "--logger=zap", "--log-outputs=stderr"))
    return attrs.evolve(Program.kvstore(engine=""), name="infra")


@attrs.define
class Server:
    """One member as a process that can be killed and started again."""

    command: list[str]
    client_port: int
    log_path: Path
    process: subprocess.Popen[bytes] | None = None
    tls: ssl.SSLContext | None = None
    """How to ask it over https://; None: over http://."""

    @property
    def endpoint(self) -> str:
        """The address of its clients."""
        return f"127.0.0.1:{self.client_port}"

    def launch(self) -> None:
        """Start the process without waiting for it to serve."""
        self.process = spawn(self.command, self.log_path)

    def wait_healthy(self) -> None:
        """Return once the member serves linearizable requests."""
        wait_until_sync(self.is_healthy, START_TIMEOUT_S, f"healthy: see {self.log_path}")

    def is_healthy(self) -> bool:
        """Ask the member itself; fails the test if its process has ended."""
        assert self.process is not None
        assert self.process.poll() is None, self.log_path.read_text(errors="replace")[-2000:]
        return healthy(self.endpoint, self.tls)

    def kill(self, how: signal.Signals = signal.SIGKILL) -> None:
        """End the process and wait until it has."""
        if self.process is not None:
            stop_all([self.process], how)
            self.process = None


def _joined(command: list[str]) -> list[str]:
    """Write each flag as one word, ``--flag=value``, so that tests can select flags."""
    return re.sub(r"(\0--[\w-]+)\0(?!-)", r"\1=", "\0".join(command)).split("\0")


@contextlib.contextmanager
def cluster(
    kind: str,
    directory: Path,
    size: int = 1,
    *flags: str,
    prepare: Callable[[list[Server]], None] = lambda _: None,
) -> Iterator[list[Server]]:
    """Run ``size`` members of ``kind`` with their data under ``directory``.

    ``prepare`` is called with the members before they are started.
    """
    layout = Cluster(program_of(kind), directory, size, flags)
    servers = [
        Server(_joined(layout.command(each)), split_address(each.client)[1], each.log)
        for each in layout.members
    ]
    prepare(servers)
    try:
        for server in servers:
            server.launch()
        for server in servers:
            server.wait_healthy()
        yield servers
    finally:
        for server in servers:
            server.kill()
