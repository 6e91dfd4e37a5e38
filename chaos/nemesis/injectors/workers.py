"""Killed and hung worker processes of kvstore."""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import attrs

from chaos.nemesis.injectors.base import Injector

WORKER_MODULE: Final = b"kvstore.server.workers"


@attrs.define(eq=False)
class FailingWorkers(Injector):
    """worker.kill and worker.hang. The member must replace its workers itself."""

    _workers: dict[int, int] = attrs.field(factory=dict)
    """The start time for each pid: the member ends its workers, and a pid can be used again."""

    async def start(self) -> None:
        number = signal.SIGKILL if self.fault.kind == "worker.kill" else signal.SIGSTOP
        for target in self.targets:
            process = self.cluster.processes[target]
            if not process.running:
                continue
            for pid in workers_of(process.pid):
                self._workers[pid] = _status(pid).started
                self._signal(pid, number)

    async def evidence(self) -> str:
        states = {_status(pid).state for pid in self._workers}
        if not states or not states <= {"", "Z", "T"}:
            return ""
        return f"{len(self._workers)} workers {'are stopped' if 'T' in states else 'have ended'}"

    async def end_loop(self) -> None:
        """Continue the workers, also after an error: a stopped one would outlive its member."""
        for pid in self._workers:
            self._signal(pid, signal.SIGCONT)
        self._workers.clear()

    def _signal(self, pid: int, number: signal.Signals) -> None:
        if (status := _status(pid)).state and status.started == self._workers[pid]:
            with suppress(ProcessLookupError):
                os.kill(pid, number)


def workers_of(parent: int) -> list[int]:
    """Return the pids of a member's workers."""
    found = []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        if _status(pid).parent == parent:
            with suppress(OSError):
                if WORKER_MODULE in Path(f"/proc/{pid}/cmdline").read_bytes():
                    found.append(pid)
    return found


class _Status(NamedTuple):
    state: str = ""
    """Empty if the process does not exist."""
    parent: int = 0
    started: int = 0


def _status(pid: int) -> _Status:
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        return _Status(fields[0].decode(), int(fields[1]), int(fields[19]))
    except OSError, IndexError:
        return _Status()
