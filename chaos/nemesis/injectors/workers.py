"""Killed and hung worker processes of kvstore."""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs

from chaos.nemesis.injectors.base import Injector

WORKER_MODULE: Final = b"kvstore.server.workers"


@attrs.define(eq=False)
class FailingWorkers(Injector):
    """worker.kill and worker.hang. The member must replace its workers itself."""

    _workers: dict[int, int] = attrs.field(factory=dict)
    """A pidfd for each pid: the member ends its workers, and their pids can be used again."""

    async def start(self) -> None:
        number = signal.SIGKILL if self.fault.kind == "worker.kill" else signal.SIGSTOP
        for target in self.targets:
            process = self.cluster.processes[target]
            if not process.running:
                continue
            for pid in workers_of(process.pid):
                with suppress(ProcessLookupError):
                    self._workers[pid] = os.pidfd_open(pid)
                    signal.pidfd_send_signal(self._workers[pid], number)

    async def evidence(self) -> str:
        states = {_state_and_parent(pid)[0] for pid in self._workers}
        if not states or not states <= {"", "Z", "T"}:
            return ""
        return f"{len(self._workers)} workers {'are stopped' if 'T' in states else 'have ended'}"

    async def end_loop(self) -> None:
        """Continue the workers, also after an error: a stopped one would outlive its member."""
        while self._workers:
            _, handle = self._workers.popitem()
            with suppress(ProcessLookupError):
                signal.pidfd_send_signal(handle, signal.SIGCONT)
            os.close(handle)


def workers_of(parent: int) -> list[int]:
    """Return the pids of a member's workers."""
    found = []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        if _state_and_parent(pid)[1] == parent:
            with suppress(OSError):
                if WORKER_MODULE in Path(f"/proc/{pid}/cmdline").read_bytes():
                    found.append(pid)
    return found


def _state_and_parent(pid: int) -> tuple[str, int]:
    try:
        state, parent, *_ = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError, ValueError:
        return "", 0
    return state.decode(), int(parent)
