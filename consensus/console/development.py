"""The group of ``raftyard dev``: three members that follow the changes of their source."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from consensus.console.release import RESULT_FILE, Stamp, stamp_of
from consensus.errors import ConfigError, ConsensusError, UnknownMember
from consensus.hosting.localgroup import NAMES
from consensus.launcher.cluster import READY_TIMEOUT_S, Cluster, MemberProcess, Program, healthy
from consensus.launcher.guardian import guarded
from consensus.launcher.ports import HOST, is_in_use
from consensus.launcher.processes import STOP_TIMEOUT_S, log_tail, stop_all
from consensus.remote.client import Client
from consensus.runtime.threads import in_thread

POLL_S: Final = 0.1
WATCH_S: Final = 0.3
OUTPUT_BYTES: Final = 32_000
ERROR_BYTES: Final = 1500


class DevelopmentGroup:
    """A context manager for members on loopback, with data in a temporary directory.

    A release is first checked against the data, so a refused one stops no member. Then one member
    after the other restarts, and the next waits until it is ready. The first failure ends that
    rollout, which leaves a majority.

    Args:
        machine: "module:Machine", as for ``raftyard serve``.
        announce: shows the user a step of a rollout.
        client_port: the first of three consecutive ports for clients; 0 for any free ports.
    """

    def __init__(self, machine: str, announce: Callable[[str], None], client_port: int = 0) -> None:
        self._machine = machine
        self._announce = announce
        self._client_port = client_port
        self._sources: dict[str, Stamp] = {}
        self._processes: list[subprocess.Popen[bytes]] = []
        self._output_starts: dict[str, int] = {}
        """Where the output of each member's last start begins in its log."""
        self._release = {"state": "starting", "text": "", "detail": ""}

    def __enter__(self) -> DevelopmentGroup:
        with contextlib.ExitStack() as resources:
            directory = Path(tempfile.mkdtemp(prefix="raftyard-dev-"))
            self._process_group = resources.enter_context(guarded(directory))
            self._cluster = Cluster(Program.serve(self._machine), directory, names=NAMES)
            for offset, member in enumerate(self._cluster.members if self._client_port else ()):
                member.client = f"{HOST}:{self._client_port + offset}"
                if is_in_use(member.client):
                    raise ConfigError(f"{member.client} is in use: choose another --client-port")
            resources.callback(stop_all, self._processes, timeout_s=2)
            self._resources = resources.pop_all()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._resources.close()

    @property
    def endpoints(self) -> list[str]:
        """The client addresses of the members."""
        return self._cluster.endpoints

    def describe(self) -> dict[str, Any]:
        """Return the state of the release and of the processes, as JSON values."""
        running = {member.name: member.running for member in self._cluster.members}
        return {"machine": self._machine, "release": self._release, "running": running}

    async def start(self) -> None:
        """Start all members and wait until they are ready; raise ``ConfigError`` otherwise."""
        if refusal := await self._check_release():
            raise ConfigError(f"{self._machine} cannot be loaded:\n{refusal}")
        for member in self._cluster.members:
            self._launch(member)
        for member in self._cluster.members:
            if failure := await self._wait_ready(member):
                raise ConfigError(f"the member {member.name} did not start:\n{failure}")
        self._release = {"state": "current", "text": "", "detail": ""}

    async def start_member(self, name: str) -> None:
        """Start a member with its data unless it runs; raise ``ConfigError`` if it fails."""
        self._launch(member := self._member(name))
        if failure := await self._wait_ready(member):
            raise ConfigError(f"the member {name} did not start:\n{failure}")

    async def kill(self, name: str) -> None:
        """Kill a member with SIGKILL."""
        self._cluster.kill(self._member(name))

    async def output(self, name: str) -> str:
        """Return the end of what a member has printed and logged."""
        return log_tail(self._member(name).log, OUTPUT_BYTES)

    def run_application(self, command: Sequence[str]) -> None:
        """Start a program that finds the members in ``RAFTYARD_ENDPOINTS``."""
        try:
            self._spawn(command, None, RAFTYARD_ENDPOINTS=",".join(self.endpoints))
        except OSError as error:
            raise ConfigError(f"cannot run {command[0]}: {error.strerror}") from None

    async def follow_source(self) -> None:
        """Roll out each change of the source, until cancelled."""
        while True:
            await asyncio.sleep(WATCH_S)
            if any(stamp_of(path) != stamp for path, stamp in self._sources.items()):
                await asyncio.sleep(POLL_S)  # an editor may write several files
                await self._roll_out()

    async def _roll_out(self) -> None:
        self._show("restarting", "The source has changed. Checking it against the stored data.")
        if refusal := await self._check_release():
            self._show("refused", "The new source was refused. No member was restarted.", refusal)
            return
        # Stopped members come first, because the others need them for a majority.
        for member in sorted(self._cluster.members, key=lambda each: each.running):
            self._show("restarting", f"Restarting {member.name} with the new source.")
            if member.process is not None:
                await in_thread(stop_all, [member.process], signal.SIGTERM, STOP_TIMEOUT_S)
            self._launch(member)
            if failure := await self._wait_ready(member):
                text = f"{member.name} did not start with the new source, so the restarts ended."
                self._show("refused", text, failure)
                return
        self._show("current", "All members run the new source.")

    async def _check_release(self) -> str:
        """Return why a member would not start with the present source, and note its files."""
        self._sources = {path: stamp_of(path) for path in self._sources}
        member = max(self._cluster.members, key=lambda each: each.running)
        if member.running:  # the check finds values and timers in a snapshot, not in the log
            with contextlib.suppress(ConsensusError):
                async with Client([member.client]) as client:
                    await client.save_snapshot()
        scratch = Path(tempfile.mkdtemp(dir=self._cluster.directory))
        with (scratch / "output").open("wb") as output:
            command = [sys.executable, "-m", "consensus.console.release", self._machine]
            process = self._spawn([*command, str(scratch), str(member.data)], output)
        with contextlib.suppress(subprocess.TimeoutExpired):
            await in_thread(process.wait, READY_TIMEOUT_S)
        process.kill()
        if not (scratch / RESULT_FILE).exists():
            return f"Its import hangs, or ends the process.\n{log_tail(scratch / 'output')}"
        result = json.loads((scratch / RESULT_FILE).read_bytes())
        # After an error, the files that the import has not reached remain of interest.
        self._sources = (self._sources if result["refusal"] else {}) | result["sources"]
        return str(result["refusal"])

    async def _wait_ready(self, member: MemberProcess) -> str:
        """Return the end of the member's output if it ends or hangs, and otherwise nothing."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(READY_TIMEOUT_S):
                while member.running:
                    has_majority = sum(each.running for each in self._cluster.members) > 1
                    path = "/readyz" if has_majority else "/livez"
                    if await in_thread(healthy, member.client, None, path):
                        return ""
                    await asyncio.sleep(POLL_S)
        if member.process is None:  # the user has killed it, which says nothing about the release
            return ""
        written = member.log.stat().st_size - self._output_starts[member.name]
        return log_tail(member.log, min(written, ERROR_BYTES)) or "It has printed nothing."

    def _show(self, state: str, text: str, detail: str = "") -> None:
        self._release = {"state": state, "text": text, "detail": detail}
        self._announce(f"{text}\n{detail}".rstrip())

    def _member(self, name: str) -> MemberProcess:
        if name not in NAMES:
            raise UnknownMember(f"name one of the members {', '.join(NAMES)}")
        return self._cluster.named(name)

    def _launch(self, member: MemberProcess) -> None:
        if not member.running:
            with member.log.open("ab") as output:
                self._output_starts[member.name] = output.tell()
                member.process = self._spawn(self._cluster.command(member), output)

    def _spawn(self, command: Sequence[str], output: Any, **added: str) -> subprocess.Popen[bytes]:
        """Start a process without the variables that could connect it with another group."""
        environment = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("RAFTYARD_", "NOTIFY_SOCKET", "FORCE_COLOR"))
        }
        # A bytecode file would hide an edit in the same second that keeps the size of the source.
        environment |= {"PYTHONDONTWRITEBYTECODE": "1", "PYTHONUNBUFFERED": "1", **added}
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=environment,
            process_group=self._process_group,
        )
        self._processes[:] = [*(each for each in self._processes if each.poll() is None), process]
        return process
