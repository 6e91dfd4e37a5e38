"""The group of ``raftyard dev``: three members that follow the changes of their source."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.backup.restore import restore_backup
from consensus.client.client import Client
from consensus.console.journal import JournalReader
from consensus.console.problems import MIGRATION_CODES, NewProblems
from consensus.console.processes import Children
from consensus.console.release import check_source
from consensus.console.sources import Stamp, stamp_of
from consensus.errors import ConfigError, ConsensusError, UnknownMember
from consensus.hosting.deployment.child import run_in_child
from consensus.hosting.localgroup import NAMES
from consensus.launcher.cluster import READY_TIMEOUT_S, Cluster, MemberProcess, Program, healthy
from consensus.launcher.guardian import guarded
from consensus.launcher.ports import HOST, is_in_use
from consensus.launcher.processes import STOP_TIMEOUT_S, log_tail, stop_all
from consensus.problems import Code, Problem
from consensus.quorum import is_quorum
from consensus.runtime.concurrency.tasks import cancel_and_wait
from consensus.runtime.concurrency.threads import in_thread

POLL_S: Final = 0.1
WATCH_S: Final = 0.3
PROBLEMS_S: Final = 1.0
REQUEST_TIMEOUT_S: Final = 3.0
SAVE_TIMEOUT_S: Final = 10.0
OUTPUT_BYTES: Final = 32_000
ERROR_BYTES: Final = 1500
BACKUP_FILE: Final = "state.backup"

_REMEDY: Final = "Correct the source."


class DevelopmentGroup:
    """A context manager for members on loopback, with data in a temporary directory.

    A new source is first checked against the data, so a refused source stops no member. It then
    gets a label of its own, and is deployed as in production:

    | the group | continues by |
    |---|---|
    | can begin a switch | that switch |
    | has no majority, hangs, differs, or has a plain machine | a restore of one member's state |
    | has another engine than the native one | beginning without data |

    An operator would repair the second kind with the old program, but the edit has replaced it.

    Args:
        machine: "module:Machine", as for ``raftyard serve``.
        announce: shows the user a step of a restart, a problem, or the output of a command.
        client_port: the first of three consecutive ports for clients; 0 for any free ports.
        engine: as for ``raftyard serve``.
        flags: further flags of ``raftyard serve``.
    """

    def __init__(
        self,
        machine: str,
        announce: Callable[[str], None],
        client_port: int = 0,
        engine: str = "native",
        flags: Sequence[str] = (),
    ) -> None:
        self._flags = ["--engine", engine, *flags]
        self._problems = NewProblems()
        self._engine = engine
        self._edits = 0
        self._label = ""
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
            program = Program.serve(self._machine, stores=self._engine != "local")
            names = NAMES[:1] if self._engine == "local" else NAMES
            self._cluster = Cluster(program, directory, flags=self._flags, names=names)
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
        if refusal := await self._check_source(self._new_directory()):
            raise ConfigError(f"{self._machine} cannot be loaded:\n{refusal}")
        self._set_label("")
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
        """Delete the data of all members, and start them with the present source.

        Raises ``ConfigError``, and deletes nothing, if that source cannot be loaded.
        """
        refusal, _, _ = await self._run_check(self._new_directory(), [])
        if refusal:
            raise ConfigError(f"nothing was deleted: the source cannot be loaded. {_REMEDY}")
        for member in self._members:  # it ends a restart that waits for them
            self._cluster.kill(member)
        async with self._restarting:
            self._delete_data()
            self._show("restarting", "The data were deleted.")
            await self._restart()

    def run_application(self, command: Sequence[str]) -> None:
        """Start a program that finds the members in ``RAFTYARD_ENDPOINTS``."""
        self._children.spawn_application(command, RAFTYARD_ENDPOINTS=",".join(self.endpoints))

    async def follow_source(self) -> None:
        """Show output and problems, and restart the members after a change, until cancelled."""
        showing = asyncio.create_task(self._show_problems())
        try:
            await self._follow_source()
        finally:
            # Otherwise ``asyncio.run`` cancels the task again while it closes its connections.
            await cancel_and_wait(showing)

    async def _show_problems(self) -> None:
        async with Client(self.endpoints) as client:
            while True:
                await asyncio.sleep(PROBLEMS_S)
                known, problems = self._problems, self._ended_members()
                with contextlib.suppress(ConsensusError):
                    problems += (await client.report(REQUEST_TIMEOUT_S)).problems
                # After a restart, the report may be of the old source.
                if known is self._problems and not self._restarting.locked():
                    for text in known.texts(problems):
                        self._announce(text)

    def _ended_members(self) -> list[Problem]:
        """Return a problem if a member has ended, unless the user or a restart has caused that."""
        if self._release["state"] != "current" or self._restarting.locked():
            return []
        return [
            Problem(Code.MEMBER_HALTED, self._failure_of(member, "has ended"), ["process"])
            for member in self._members
            if member.process is not None and not member.running
        ]

    async def _follow_source(self) -> None:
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
        scratch = self._new_directory()
        is_native = self._engine == "native"
        keeps_data = is_native and any(member.data.exists() for member in self._members)
        is_serving = keeps_data and await self._save_backup(scratch / BACKUP_FILE)
        refusal = await self._check_source(scratch)
        shutil.rmtree(scratch, ignore_errors=True)
        if refusal:
            self._show("refused", "The new source was refused. No member was restarted.", refusal)
            return
        self._show("restarting", "Restarting the members with the new source.")
        self._problems = NewProblems()
        self._journal.forget_source()
        self._edits += 1
        self._set_label(f"edit-{self._edits}" if keeps_data else "")
        if not keeps_data:
            failure = await self._start_without_data()
        elif is_serving:
            failure = await self._switch()
        else:
            failure = await self._restore()
        if failure:
            self._show("refused", "The members do not run the new source.", failure)
        elif not self._has_changed() and any(member.running for member in self._members):
            await self._show_result("All members run the new source.")

    def _new_directory(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self._cluster.directory))

    def _set_label(self, label: str) -> None:
        """Let members start with this label, and with the source that they find from now on."""
        self._label = label
        module = (sys.executable, "-m", "consensus.console.member")
        arguments = (str(self._journal.path), str(self._new_directory()), label)
        command = (*module, *arguments, "serve", self._machine)
        self._cluster.program = attrs.evolve(self._cluster.program, command=command)

    async def _save_backup(self, path: Path) -> bool:
        """Return whether the group has answered with a backup."""
        endpoints = [member.client for member in self._members if member.running]
        if is_quorum(len(endpoints), len(self._members)):
            with contextlib.suppress(ConsensusError):
                async with Client(endpoints) as client:
                    await client.backup(path, timeout_s=SAVE_TIMEOUT_S)
                return True
        return False

    async def _switch(self) -> str:
        """Deploy the source by a switch if possible; return why the members do not run it."""
        try:
            async with Client(self.endpoints) as client:
                await client.begin_switch(self._label, timeout_s=SAVE_TIMEOUT_S)
        except ConsensusError:
            return await self._restore()
        have_all_saved = all(member.running for member in self._members)
        await self._stop_members()
        failure = await self._start_members(self._members, "/readyz")
        if failure and not have_all_saved:  # the source may refuse the old data of a killed member
            return await self._restore()
        return failure

    async def _restore(self) -> str:
        """Deploy the source by a restore; return why the members do not run it."""
        self._announce("The group cannot switch, so it is restored from the data of one member.")
        await self._stop_members()
        scratch = self._new_directory()
        if refusal := await self._check_source(scratch, extracts=True):
            return refusal
        self._delete_data()
        peers = {member.name: member.peer for member in self._members}
        for member in self._members:
            await in_thread(restore_backup, scratch / BACKUP_FILE, member.name, peers, member.data)
        shutil.rmtree(scratch, ignore_errors=True)
        return await self._start_members(self._members, "/readyz")

    async def _start_without_data(self) -> str:
        if self._engine != "native":
            self._announce(
                "The members start without data, because only the native engine can switch to "
                "new code."
            )
        self._delete_data()
        return await self._start_members(self._members, "/readyz")

    async def _stop_members(self) -> None:
        processes = [member.process for member in self._members if member.process is not None]
        await in_thread(stop_all, processes, signal.SIGTERM, STOP_TIMEOUT_S)

    def _delete_data(self) -> None:
        for member in self._members:
            self._cluster.kill(member)
            shutil.rmtree(member.data, ignore_errors=True)
        self._journal = JournalReader(self._journal.path)

    async def _check_source(self, scratch: Path, *, extracts: bool = False) -> str:
        """Return why the members cannot take the present source, and note its files."""
        self._runs_checked_source = False
        self._sources = {path: stamp_of(path) for path in self._sources}
        data = [member.data for member in self._members if self._engine == "native"]
        refusal, note, sources = await self._run_check(scratch, data, extracts=extracts)
        # After an error, the files that the import has not reached remain of interest.
        self._sources = (self._sources if refusal else {}) | sources
        self._runs_checked_source = not refusal
        if note:
            self._announce(note)
        return refusal

    async def _run_check(
        self, scratch: Path, data: Sequence[Path], *, extracts: bool = False
    ) -> tuple[str, str, dict[str, Stamp]]:
        """Return the result of ``check_source``. It changes nothing, so it needs no lock."""
        check = partial(check_source, self._machine, scratch / BACKUP_FILE, data, extracts=extracts)
        try:
            with (scratch / "output").open("wb") as output:
                start = partial(self._children.spawn, output=output)
                return await in_thread(run_in_child, check, READY_TIMEOUT_S, start, scratch)
        except subprocess.SubprocessError:
            suspects = "A command" if extracts else "Its import or a migration"
            return f"{suspects} hangs, or ends the process.\n{log_tail(scratch / 'output')}", "", {}

    async def _start_members(self, members: Sequence[MemberProcess], path: str) -> str:
        """Start members, and wait until they answer ``path``; return why one of them does not.

        The wait also ends if the source changes again, or a migration fails. It omits a member that
        the user kills.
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
                    if waiting and await _migration_failures(self.endpoints):
                        break
                    await asyncio.sleep(POLL_S if waiting else 0)
        except TimeoutError:
            return self._failure_of(waiting[0]) if waiting else ""
        return ""

    def _failure_of(self, member: MemberProcess, event: str = "did not start") -> str:
        written = member.log.stat().st_size - self._output_starts[member.name]
        output = log_tail(member.log, min(written, ERROR_BYTES)) or "It has printed nothing."
        return f"the member {member.name} {event}:\n{output}"

    async def _show_result(self, success: str) -> None:
        """Show the failures of migrations, or else ``success``."""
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
        names = [member.name for member in self._members]
        if name not in names:
            raise UnknownMember(f"name one of the members {', '.join(names)}")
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
        if not await in_thread(healthy, endpoint, None, "/livez"):  # a client would wait for it
            continue
        with contextlib.suppress(ConsensusError):
            async with Client([endpoint]) as client:
                report = await client.report(REQUEST_TIMEOUT_S)
            problems.update(report.details[report.reporter].problems)
    return "\n".join(sorted(problem for problem in problems if problem.code in MIGRATION_CODES))
