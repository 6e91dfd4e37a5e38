"""Starts processes that answer JSON requests, and processes whose start is timed."""

from __future__ import annotations

import json
import os
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

import click

from benchmarks.common.interrupts import held_back
from benchmarks.common.machine import ROOT

STOP_TIMEOUT_S: Final = 10.0
SETTLE_S: Final = 10.0
"""How much longer than its load a member may take to answer."""


class GroupFailed(Exception):
    """A member failed or did not answer."""


class MemberProcess:
    """A member's process, controlled through its standard input and output."""

    def __init__(self, command: Sequence[str], log: Path) -> None:
        self._log = log
        with log.open("wb") as errors:
            self.process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
                cwd=ROOT,
                start_new_session=True,
            )

    def ask(self, what: str, timeout_s: float = SETTLE_S, **details: float) -> dict[str, Any]:
        """Return the member's answer.

        Raises:
            GroupFailed: there was none in ``timeout_s`` seconds, or the process ended.
        """
        assert self.process.stdin is not None and self.process.stdout is not None
        timer = threading.Timer(timeout_s, self.process.kill)
        timer.daemon = True
        try:
            timer.start()
            self.process.stdin.write(json.dumps({"ask": what, **details}) + "\n")
            self.process.stdin.flush()
            line = self.process.stdout.readline()
        except BrokenPipeError:
            line = ""
        finally:
            timer.cancel()
        if not line:
            said = self._log.read_text(errors="replace").strip()[-2000:]
            raise GroupFailed(f"a member ended or did not answer in {timeout_s:g} s: {said}")
        answer: dict[str, Any] = json.loads(line)
        return answer

    def stop(self) -> None:
        """Close the process's input, and kill it if it does not end."""
        for pipe in (self.process.stdin, self.process.stdout):
            if pipe is not None:
                pipe.close()
        try:
            self.process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


@contextmanager
def running(command: Sequence[str]) -> Iterator[subprocess.Popen[bytes]]:
    """Start a process that may cache its bytecode, and kill it at the end of the block."""
    ignored = ("PYTHONDONTWRITEBYTECODE", "ETCD_", "ETCDCTL_")
    environment = {name: text for name, text in os.environ.items() if not name.startswith(ignored)}
    with ExitStack() as cleanup:
        with held_back():
            process = subprocess.Popen(
                command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
            )
            cleanup.enter_context(process)
            cleanup.callback(process.kill)
        yield process


def run_to_exit(*command: str) -> tuple[float, float]:
    """Return the CPU time and the elapsed time of a command."""
    began = time.perf_counter()
    with running(command) as process:
        _, status, usage = os.wait4(process.pid, 0)
        elapsed_s = time.perf_counter() - began
    if status:
        raise click.ClickException(f"this command failed: {' '.join(command)}")
    return usage.ru_utime + usage.ru_stime, elapsed_s
