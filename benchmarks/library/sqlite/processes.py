"""Member processes, of which the first founds the group and the others join it."""

from __future__ import annotations

import json
import select
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

import click

from consensus.launcher.ports import free_ports

RAFTYARD: Final = (sys.executable, "-m", "benchmarks.library.sqlite.member")
ANSWER_TIMEOUT_S: Final = 1800


class MemberProcess:
    """A program that answers the requests of ``member.py``."""

    def __init__(self, program: Sequence[str], directory: Path, *addresses: str) -> None:
        directory.mkdir()
        self._command = [*program, str(directory), *addresses]
        self._log = directory.with_suffix(".log")
        self._running = ExitStack()
        self.pid = 0

    def start(self) -> None:
        with self._log.open("a") as log:
            self._process = subprocess.Popen(
                self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )
        self._running.enter_context(self._process)
        self._running.callback(self._process.kill)
        self.pid = self._process.pid

    def kill(self) -> None:
        self.pid = 0
        self._running.close()

    def ask(self, *request: object) -> Any:
        print(*request, file=self._process.stdin, flush=True)
        output = self._process.stdout
        assert output is not None
        if select.select([output], [], [], ANSWER_TIMEOUT_S)[0] and (line := output.readline()):
            return json.loads(line)
        raise click.ClickException(f"no answer to {request[0]}:\n{self._log.read_text()[-2000:]}")


@contextmanager
def three_members(program: Sequence[str]) -> Iterator[list[MemberProcess]]:
    """Yield members that are not started yet."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    with tempfile.TemporaryDirectory(prefix="sqlite-benchmark-") as directory, ExitStack() as stack:
        members = [
            MemberProcess(
                program, Path(directory, str(number)), address, *addresses[: min(number, 1)]
            )
            for number, address in enumerate(addresses)
        ]
        for member in members:
            stack.callback(member.kill)
        yield members
