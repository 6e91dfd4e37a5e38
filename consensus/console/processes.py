"""The processes of ``raftyard dev``. None of them outlives the command."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Sequence
from typing import IO

from consensus.errors import ConfigError
from consensus.launcher.guardian import Guardian
from consensus.launcher.processes import stop_all
from consensus.runtime.system.processes import restored_terminal


class Children:
    """Starts processes without the variables that could connect them with another group."""

    def __init__(self, guardian: Guardian) -> None:
        self._guardian = guardian
        self._processes: list[subprocess.Popen[bytes]] = []
        self._cleanup = contextlib.ExitStack()

    def spawn(
        self, command: Sequence[str], output: IO[bytes], stdin: int = subprocess.DEVNULL
    ) -> subprocess.Popen[bytes]:
        """Start a process without a terminal."""
        process = self._guardian.start(
            command,
            stdin=stdin,
            stdout=output,
            stderr=output,
            env=_environment() | {"PYTHONIOENCODING": "utf-8:backslashreplace"},
        )
        self._processes = [other for other in self._processes if other.poll() is None]
        self._processes.append(process)
        return process

    def spawn_application(self, command: Sequence[str], **variables: str) -> None:
        """Start a process that can read the terminal, as ``breakpoint()`` does."""
        self._cleanup.enter_context(restored_terminal())
        try:
            environment = _environment() | variables
            process = self._guardian.start_interactive(command, env=environment)
        except OSError as error:
            raise ConfigError(f"cannot run {command[0]}: {error.strerror}") from None
        self._cleanup.callback(stop_all, [process], timeout_s=2)

    def close(self) -> None:
        """Stop the application, and then the other processes."""
        self._cleanup.close()
        stop_all(self._processes, timeout_s=2)


def _environment() -> dict[str, str]:
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("RAFTYARD_", "NOTIFY_SOCKET", "FORCE_COLOR"))
    }
    # A bytecode file would hide an edit in the same second that keeps the size of the source.
    return environment | {"PYTHONDONTWRITEBYTECODE": "1", "PYTHONUNBUFFERED": "1"}
