"""A child process of a run."""

from __future__ import annotations

import secrets
import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import attrs

from chaos import guardian
from chaos.cluster.descendants import TOKEN_VARIABLE, send_signal, stop_program
from consensus.launcher.processes import log_tail, spawn, stop_all

STOP_TIMEOUT_S: Final = 5.0
LOG_TAIL_BYTES: Final = 2000


class ProcessFailed(Exception):
    """A process did not start, or ended unexpectedly; the text ends with its log."""


@attrs.define(eq=False)
class ManagedProcess:
    """A child process whose output goes to a file; it ends when this process ends.

    Faults affect all its descendants, because it may be a script or a server with workers.

    Args:
        log_path: standard output and error are appended here. No other program may write it.
        environment: added to this process's own environment.
    """

    name: str
    command: Sequence[str]
    log_path: Path
    _environment: Mapping[str, str] = attrs.field(factory=dict)
    starts: int = 0
    paused: bool = False
    overrides: Mapping[str, str] = attrs.field(factory=dict, init=False)
    """Variables for all later starts, which take precedence over ``environment``."""
    _process: subprocess.Popen[bytes] | None = None
    _group: int = 0
    """The id of the process group; 0 once it was killed, because ids are used again."""
    _token: str = attrs.field(factory=secrets.token_hex, init=False)
    _stopped: set[int] = attrs.field(factory=set, init=False)
    _signalling: threading.Lock = attrs.field(factory=threading.Lock, init=False)
    """Overlapping faults send their signals from different threads."""
    _output_offset: int = 0

    @property
    def pid(self) -> int:
        """The pid of the current or last process; 0 before the first start."""
        return self._process.pid if self._process is not None else 0

    @property
    def running(self) -> bool:
        return self._process is not None and self.exit_code is None

    @property
    def exit_code(self) -> int | None:
        """The exit code (negative: number of the signal that ended it), None while it runs."""
        code = None if self._process is None else self._process.poll()
        if code is not None:
            self._kill_all()
        return code

    def start(self, environment: Mapping[str, str] | None = None) -> None:
        """Start the process in its own session, so that Ctrl-C does not reach it.

        Args:
            environment: added for this start only.

        Raises:
            ProcessFailed: it is already running, or the program cannot be executed.
        """
        if self.running:
            raise ProcessFailed(f"{self.name} is already running (pid {self.pid})")
        self.log_path.parent.mkdir(parents=True, exist_ok=True)
        with self.log_path.open("ab") as log:
            log.write(f"--- start {self.starts + 1}: {' '.join(self.command)}\n".encode())
            self._output_offset = log.tell()
        variables = {**self._environment, **self.overrides, **(environment or {})}
        variables[TOKEN_VARIABLE] = self._token
        try:
            guardian.start()
            self._process = spawn(self.command, self.log_path, variables)
        except OSError as error:
            raise ProcessFailed(f"cannot start {self.name}: {error}") from error
        self._group = self._process.pid
        self.starts += 1
        self.paused = False

    def kill(self) -> None:
        """Send SIGKILL and wait until the process has ended."""
        if self._process is not None:
            self._kill_all()
            self._process.wait(timeout=STOP_TIMEOUT_S)
            self.paused = False

    def pause(self) -> None:
        """Send SIGSTOP and wait until the process is stopped."""
        with self._signalling:
            self._stopped = self._stop_all()
        self.paused = True
        deadline = time.monotonic() + STOP_TIMEOUT_S
        # After ``vfork``, a parent waits uninterruptibly for its child, which may be stopped now.
        paused_states = ("T", "D") if len(self._stopped) > 1 else ("T",)
        while self.state() not in paused_states:
            if time.monotonic() > deadline:
                raise ProcessFailed(f"{self.name} (pid {self.pid}) did not stop on SIGSTOP")
            time.sleep(0.001)

    def resume(self) -> None:
        """Send SIGCONT."""
        with self._signalling:
            send_signal(self._stopped, signal.SIGCONT)
            self._stopped = set()
        self.paused = False

    def stop(self) -> None:
        """Send SIGTERM, and SIGKILL if the process still runs after ``STOP_TIMEOUT_S``."""
        if self._process is not None:
            self.resume()
            stop_all([self._process], timeout_s=STOP_TIMEOUT_S)
            self._kill_all()
            self.paused = False

    def state(self) -> str:
        """Return the kernel's one-letter state (R, S, T, Z ...), "" if the process has ended."""
        try:
            text = Path(f"/proc/{self.pid}/stat").read_text(encoding="ascii", errors="replace")
        except OSError:
            return ""
        return text.rpartition(")")[2].split()[0]

    def log_tail(self) -> str:
        return log_tail(self.log_path, LOG_TAIL_BYTES)

    def output(self) -> str:
        """Return what the process has printed since its last start."""
        with self.log_path.open("rb") as log:
            log.seek(self._output_offset)
            return log.read().decode(errors="replace")

    def _kill_all(self) -> None:
        with self._signalling:
            # They stop first, because the children of a killed process lose their parent.
            send_signal(self._stop_all(), signal.SIGKILL)
            self._group = 0
            self._stopped = set()

    def _stop_all(self) -> set[int]:
        return stop_program(self._group, self._token, self.log_path) if self._group else set()
