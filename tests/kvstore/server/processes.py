"""Members as processes, each with settings of its own."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from consensus.launcher.processes import spawn
from kvstore.client import Client, EtcdError, Tls
from tests.clusters import Program
from tests.interop import free_ports
from tests.waiting import wait_until_sync

TIMEOUT_S = 90.0
READY = "ready to serve client requests"


class Process:
    """A member with free ports. ``client`` and ``peer`` are its URLs, and may be replaced."""

    def __init__(self, directory: Path, name: str, ports: Sequence[int]) -> None:
        self.name = name
        self.directory = directory
        self.client, self.peer, self.spare = (f"http://127.0.0.1:{port}" for port in ports)
        self.command = Program.kvstore().command
        self._log = directory / f"{name}.log"
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, *flags: str) -> None:
        """Start or restart with the member's name and URLs, and further flags."""
        self.run(
            f"--name={self.name}",
            *(f"--listen-client-urls={self.client}", f"--advertise-client-urls={self.client}"),
            *(f"--listen-peer-urls={self.peer}", f"--initial-advertise-peer-urls={self.peer}"),
            *flags,
        )

    def run(self, *flags: str, variables: Mapping[str, str] | None = None) -> None:
        """Start or restart with exactly these settings, and an empty log."""
        self.stop()
        self._log.write_bytes(b"")
        self.process = spawn([*self.command, *flags], self._log, variables, self.directory)

    @property
    def address(self) -> str:
        return self.client.partition("://")[2]

    def end(self, how: signal.Signals = signal.SIGTERM) -> int:
        """Send a signal, and return the exit status."""
        assert self.process is not None
        self.process.send_signal(how)
        return self.process.wait(TIMEOUT_S)

    def stop(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    @property
    def log(self) -> str:
        return self._log.read_text(errors="replace") if self.process else ""

    def wait_for(self, *words: str) -> None:
        """Wait for a log line that contains all of these."""
        process = self.process
        assert process is not None

        def is_logged() -> bool:
            return any(all(word in line for word in words) for line in self.log.splitlines())

        wait_until_sync(lambda: is_logged() or process.poll() is not None, TIMEOUT_S, str(words))
        assert is_logged(), self.log


class Processes:
    """Creates members, and stops them all."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._ports = free_ports(18)
        self._all: list[Process] = []

    def __call__(self, *names: str) -> list[Process]:
        new = [
            Process(self._directory, name, [self._ports.pop() for _ in range(3)]) for name in names
        ]
        self._all += new
        return new

    def close(self) -> None:
        for process in self._all:
            process.stop()
            print(f"{process.name}:\n{process.log}")  # pytest shows it after a failure
        assert not any("Traceback" in process.log for process in self._all)


def https(url: str) -> str:
    return url.replace("http://", "https://")


def listed(members: Sequence[Process]) -> str:
    """Return the value of ``--initial-cluster``."""
    return ",".join(f"{each.name}={url}" for each in members for url in each.peer.split(","))


def assert_one_cluster(members: Sequence[Process], tls: Tls | None = None) -> None:
    """Check that a write to the first member can be read from each."""
    for member in members:
        member.wait_for(READY)
    value = os.urandom(8)

    def is_replicated() -> bool:
        try:
            for member in members:
                with Client(member.client, tls=tls) as client:
                    if member is members[0]:
                        client.put("shared", value)
                    found = client.get("shared")
                    assert found is not None and found.value == value, member.name
        except EtcdError:  # during an election
            return False
        return True

    wait_until_sync(is_replicated, TIMEOUT_S)
