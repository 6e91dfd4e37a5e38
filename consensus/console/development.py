"""The group of ``raftyard dev``: three members that follow the changes of their source."""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.console import handover
from consensus.console.journal import JournalReader
from consensus.console.processes import Children
from consensus.console.release import RESULT_FILE
from consensus.console.sources import Stamp, stamp_of
from consensus.errors import ConfigError, ConsensusError, UnknownMember
from consensus.hosting.localgroup import NAMES
from consensus.launcher.cluster import READY_TIMEOUT_S, Cluster, MemberProcess, Program, healthy
from consensus.launcher.guardian import guarded
from consensus.launcher.ports import HOST, is_in_use
from consensus.launcher.processes import STOP_TIMEOUT_S, log_tail, stop_all
from consensus.problems import Code, Problem
from consensus.remote.client import Client
from consensus.runtime.threads import in_thread

POLL_S: Final = 0.1
WATCH_S: Final = 0.3
REQUEST_TIMEOUT_S: Final = 3.0
OUTPUT_BYTES: Final = 32_000
ERROR_BYTES: Final = 1500

_MIGRATION_CODES: Final = (Code.MIGRATION_FAILED, Code.MIGRATION_EDITED, Code.MIGRATION_UNKNOWN)
_REMEDY: Final = "Correct the source, or press Reset data in the console."


class DevelopmentGroup:
    """A context manager for members on loopback, with data in a temporary directory.

    A new source is first checked against the data, so a refused source stops no member. Then all
    members stop, and continue from the state of the most advanced member. So two sources never
    apply the same command, and the group needs no switch.

    Args:
        machine: "module:Machine", as for ``raftyard serve``.
        announce: shows the user a step of a restart, or a line that a command has printed.
        client_port: the first of three consecutive ports for clients; 0 for any free ports.
    """

    def __init__(self, machine: str, announce: Callable[[str], None], client_port: int = 0) -> None:
        self._machine = machine
        self._announce = announce
        self._client_port = client_port
        self._sources: dict[str, Stamp] = {}
        self._output_starts: dict[str, int] = {}
        """Where the output of each member's last start begins in its log."""
        self._release = {"state": "starting", "text": "", "detail": ""}
        self._runs_checked_source = False
        """Whether the running members have the source that was checked last."""
        self._restarting = asyncio.Lock()

    def __enter__(self) -> DevelopmentGroup:
        with contextlib.ExitStack() as resources:
            directory = Path(tempfile.mkdtemp(prefix="raftyard-dev-"))
            self._children = Children(resources.enter_context(guarded(directory)))
            resources.callback(self._children.close)
            self._journal = JournalReader(directory / "journal")
            module = (sys.executable, "-m", "consensus.console.member", str(self._journal.path))
            command = (*module, "serve", self._machine)
            program = attrs.evolve(Program.serve(self._machine), command=command)
            self._cluster = Cluster(program, directory, names=NAMES)
            self._members = self._cluster.members
            for offset, member in enumerate(self._members if self._client_port else ()):
                member.client = f"{HOST}:{self._client_port + offset}"
                if is_in_use(member.client):
                    raise ConfigError(f"{member.client} is in use: choose another --client-port")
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
        running = {member.name: member.running for member in self._members}
        return {"machine": self._machine, "release": self._release, "running": running}

    async def start(self) -> None:
        """Start all members and wait until they are ready; raise ``ConfigError`` otherwise."""
        if refusal := await self._check_source():
            raise ConfigError(f"{self._machine} cannot be loaded:\n{refusal}")
        if failure := await self._start_members(self._members, "/readyz"):
            raise ConfigError(failure)
        await self._show_result("")

    async def start_member(self, name: str) -> None:
        """Start a member with its data unless it runs; raise ``ConfigError`` if it fails."""
        member = self._member(name)
        async with self._restarting:
            if self._has_changed() or not self._runs_checked_source:
                raise ConfigError(f"{name} would not run the source of the group. {_REMEDY}")
            has_majority = any(other.running for other in self._members)
            path = "/readyz" if has_majority else "/livez"
            if failure := await self._start_members([member], path):
                raise ConfigError(failure)

    async def kill(self, name: str) -> None:
        """Kill a member with SIGKILL."""
        self._cluster.kill(self._member(name))

    async def output(self, name: str) -> str:
        """Return the end of what a member has printed and logged."""
        return log_tail(self._member(name).log, OUTPUT_BYTES)

    async def reset(self) -> None:
        """Delete the data of all members, and start them with the present source."""
        for member in self._members:  # it ends a restart that waits for them
            self._cluster.kill(member)
        async with self._restarting:
            for member in self._members:
                self._cluster.kill(member)
                shutil.rmtree(member.data, ignore_errors=True)
            self._journal = JournalReader(self._journal.path)
            self._show("restarting", "The data were deleted.")
            await self._restart()

    def run_application(self, command: Sequence[str]) -> None:
        """Start a program that finds the members in ``RAFTYARD_ENDPOINTS``."""
        self._children.spawn_application(command, RAFTYARD_ENDPOINTS=",".join(self.endpoints))

    async def follow_source(self) -> None:
        """Show the output of commands, and restart the members after a change, until cancelled."""
        while True:
            await asyncio.sleep(WATCH_S)
            async with self._restarting:
                if self._has_changed():
                    await asyncio.sleep(POLL_S)  # an editor may write several files
                    text = "The source has changed. Checking it against the stored data."
                    self._show("restarting", text)
                    await self._restart()

    def _read_journal(self) -> None:
        lines, sources = self._journal.read()
        self._sources = sources | self._sources
        if lines:
            self._announce("\n".join(lines))

    def _has_changed(self) -> bool:
        self._read_journal()
        return any(stamp_of(path) != stamp for path, stamp in self._sources.items())

    async def _restart(self) -> None:
        if refusal := await self._check_source():
            self._show("refused", "The new source was refused. No member was restarted.", refusal)
            return
        self._show("restarting", "Restarting the members with the new source.")
        followers = await self._stop_members()
        # No command runs before the member with the state starts. By then the others have told
        # their new program, so that migrations precede the first command.
        failure = await self._start_members(followers, "/livez")
        failure = failure or await self._start_members(self._members, "/readyz")
        if failure:
            self._show("refused", "The members do not run the new source.", failure)
        elif not self._has_changed() and any(member.running for member in self._members):
            await self._show_result("All members run the new source.")

    async def _stop_members(self) -> list[MemberProcess]:
        """Stop all members; return those that will take the state of the most advanced member."""
        processes = [member.process for member in self._members if member.process is not None]
        await in_thread(stop_all, processes, signal.SIGTERM, STOP_TIMEOUT_S)
        advancements = {member.name: handover.advancement(member.data) for member in self._members}
        *followers, source = sorted(self._members, key=lambda member: advancements[member.name])
        saved_index, last_index = advancements[source.name]
        for member in self._members:
            if member.process is not None and member.process.returncode == 0:
                continue
            handover.allow_replay(member.data)
            if member is source and saved_index < last_index:
                self._announce(
                    f"No member has saved the newest state, perhaps because a command did not end. "
                    f"{source.name} runs the commands from index {saved_index + 1} on with the new "
                    "source, and the others take its state."
                )
        if last_index <= 0:  # the group has no commands
            return []
        for member in followers:
            handover.discard_state(member.data)
        return followers

    async def _check_source(self) -> str:
        """Return why a member would not start with the present source, and note its files."""
        self._runs_checked_source = False
        self._sources = {path: stamp_of(path) for path in self._sources}
        member = max(
            self._members, key=lambda other: (handover.has_state(other.data), other.running)
        )
        if member.running:  # the check finds values and timers in a snapshot, not in the log
            with contextlib.suppress(ConsensusError, TimeoutError):
                async with asyncio.timeout(REQUEST_TIMEOUT_S), Client([member.client]) as client:
                    await client.save_snapshot()
        scratch = Path(tempfile.mkdtemp(dir=self._cluster.directory))
        with (scratch / "output").open("wb") as output:
            command = [sys.executable, "-m", "consensus.console.release", self._machine]
            process = self._children.spawn([*command, str(scratch), str(member.data)], output)
        with contextlib.suppress(subprocess.TimeoutExpired):
            await in_thread(process.wait, READY_TIMEOUT_S)
        process.kill()
        if not (scratch / RESULT_FILE).exists():
            return f"Its import hangs, or ends the process.\n{log_tail(scratch / 'output')}"
        result = json.loads((scratch / RESULT_FILE).read_bytes())
        # After an error, the files that the import has not reached remain of interest.
        self._sources = (self._sources if result["refusal"] else {}) | result["sources"]
        self._runs_checked_source = not result["refusal"]
        return str(result["refusal"])

    async def _start_members(self, members: Sequence[MemberProcess], path: str) -> str:
        """Start members, and wait until they answer ``path``; return why one of them does not.

        The wait also ends if the source changes again. It omits a member that the user kills.
        """
        for member in members:
            self._launch(member)
        waiting = list(members)
        try:
            async with asyncio.timeout(READY_TIMEOUT_S):
                while waiting and not self._has_changed():
                    for member in waiting.copy():
                        if member.process is not None and not member.running:
                            return self._failure_of(member)
                        if not member.running or await in_thread(
                            healthy, member.client, None, path
                        ):
                            waiting.remove(member)
                    await asyncio.sleep(POLL_S if waiting else 0)
        except TimeoutError:
            return self._failure_of(waiting[0]) if waiting else ""
        return ""

    def _failure_of(self, member: MemberProcess) -> str:
        written = member.log.stat().st_size - self._output_starts[member.name]
        output = log_tail(member.log, min(written, ERROR_BYTES)) or "It has printed nothing."
        return f"the member {member.name} did not start:\n{output}"

    async def _show_result(self, success: str) -> None:
        """Activate the declared versions, as a switch does, and show the failures of migrations."""
        async with Client(self.endpoints, operation_timeout_s=REQUEST_TIMEOUT_S) as client:
            failures = await _migration_failures(self.endpoints)
            if not failures:
                with contextlib.suppress(ConsensusError):
                    await client.activate_versions()
                failures = await _migration_failures(self.endpoints)
        self._read_journal()
        if failures:
            self._show("refused", "A migration was not applied.", failures)
        else:
            self._show("current", success)

    def _show(self, state: str, text: str, detail: str = "") -> None:
        self._release = {"state": state, "text": text, "detail": detail}
        lines = [text, detail.rstrip(), _REMEDY if state == "refused" else ""]
        if text:
            self._announce("\n".join(filter(None, lines)))

    def _member(self, name: str) -> MemberProcess:
        if name not in NAMES:
            raise UnknownMember(f"name one of the members {', '.join(NAMES)}")
        return self._cluster.named(name)

    def _launch(self, member: MemberProcess) -> None:
        if not member.running:
            with member.log.open("ab") as output:
                self._output_starts[member.name] = output.tell()
                member.process = self._children.spawn(self._cluster.command(member), output)


async def _migration_failures(endpoints: Sequence[str]) -> str:
    """Return the problems of scripts and migrations that any member has, one in each line."""
    problems: set[Problem] = set()
    for endpoint in endpoints:  # the other members learn a problem only within a second
        with contextlib.suppress(ConsensusError):
            async with Client([endpoint]) as client:
                report = await client.report(REQUEST_TIMEOUT_S)
            problems.update(report.details[report.reporter].problems)
    return "\n".join(sorted(problem for problem in problems if problem.code in _MIGRATION_CODES))
