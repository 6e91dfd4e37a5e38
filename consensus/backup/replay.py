"""Opens a backup, or a past state of a data directory, as objects without a group."""

import asyncio
import bdb
import contextlib
import datetime
import json
import secrets
import shutil
import tempfile
from collections.abc import Collection, Coroutine, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, Self

import attrs

from consensus.backup.entries import (
    Describer,
    LoggedCommand,
    describe_call,
    format_time,
    parse_time,
    time_of,
)
from consensus.backup.file import (
    BackupInfo,
    describe_backup,
    open_backup,
    storage_errors,
    write_backup,
)
from consensus.backup.history import StoredHistory, StoredState, read_history
from consensus.backup.programs import ProgramCheck, dropped_by_begins
from consensus.backup.replay_node import ReplayNode
from consensus.backup.rerun import RerunMigrations
from consensus.backup.times import LogTimes
from consensus.backup.untagged import loads_untagged
from consensus.codec.table.mapping import replaying
from consensus.deployment.initial_states import InitialStates
from consensus.errors import ConfigError, DataDamaged, Stopped
from consensus.machines.adapter import adapter_of, require_machine
from consensus.machines.machine_set import MachineSet
from consensus.machines.outcomes.results import EncodedResult, is_failure, raise_error
from consensus.machines.signatures.encoding import prefix_of
from consensus.machines.state.machine_record import FILE_NAME
from consensus.member.durable import CHECKPOINT_FILE, MACHINES_DIRECTORY, read_checkpoint
from consensus.runtime.behaviours import NUMBERS_JUMP_AT_RESTORE
from consensus.runtime.logs import get_logger
from consensus.runtime.restores import Restore
from consensus.services.failures import notes
from consensus.services.failures.votes import NO_EFFECT, Outcome, Verdict
from consensus.statemachine import StateMachine, releasing
from consensus.storage.directory import stored_group
from consensus.types import Entry, Position

log = get_logger(__name__)


PART_ENTRIES: Final = 1000
_SKIPPED: Final = Verdict(Outcome.SKIPPED, NO_EFFECT, 0, skips=2**31)


def base_states(history: StoredHistory) -> list[StoredState | None]:
    """Return the states from which the log continues, the oldest first; None is the initial one."""
    snapshots = [each for each in history.snapshots if history.continues(each.position)]
    return [*([] if history.base_index else [None]), *snapshots]


def describe_range(history: StoredHistory) -> str:
    """Return the indexes and times of the states that a directory's snapshots and log give."""
    if not (bases := base_states(history)):
        return "no snapshot from which its log continues"
    first = _position(bases[0])
    first_entry, last = history.entry(first.index + 1), history.entry(history.commit_index)
    ends = first if first.clock_ms else first_entry, last
    times_ms = map(LogTimes(history).date_ms, filter(None, ends))
    times = " to ".join(format_time(time_of(each)) for each in times_ms if each)
    return f"the states from index {first.index} to {history.commit_index} ({times or 'empty'})"


def index_at(history: StoredHistory, time: datetime.datetime | str) -> int:
    """Return the index of the last committed command up to a time.

    If the group's time was set back, a time can occur twice. Its first occurrence counts.
    """
    time, date_ms = parse_time(time), LogTimes(history).date_ms
    later = (at for at, each in enumerate(history.entries) if time_of(date_ms(each)) > time)
    count = next(later, len(history.entries))
    is_known = any(time_of(date_ms(_position(each))) <= time for each in base_states(history))
    if not (count or is_known):
        raise ConfigError(
            f"{format_time(time)} is too early: {history.directory} has {describe_range(history)}"
        )
    return min(history.base_index + count, history.commit_index)


def omitted_commands(history: StoredHistory, index: int) -> str:
    """Return a warning if a replay ends at ``index`` only because the rest may be uncommitted."""
    if not index == history.commit_index < history.last_index:
        return ""
    return (
        f"the commands after index {index} are left out, because this member does not know that "
        "they are committed"
    )


def _newest_intact(bases: list[StoredState | None]) -> StoredState | None:
    """Return the last state whose checksum is correct, or else the first state."""
    for each in reversed(bases[1:]):
        with contextlib.suppress(DataDamaged):
            if each is not None:
                each.chunks()
            return each
    return bases[0]


def _position(state: StoredState | None) -> Position:
    return state.position if state else Position()


class Replay[M: StateMachine]:
    """Reconstructs a group's state at a given log index, so that you can inspect or repair it.

    A replay runs in your own process. It does not modify the data directory or the backup, and does
    not contact any member. Commands run as they did on the members, with the same time and random
    numbers::

        with Replay(Shop(), "m1.raftyard", index=41) as replay:
            for command in replay:  # applies the following commands one by one
                if replay.machine.stock["tea"] < 0:
                    break
            replay.machine.stock["tea"] = 0
            replay.save("repaired.backup")

    Args:
        machine: a new instance of the group's machine, or a ``MachineSet`` of several.
        directory: a member's data directory, from which the snapshots and the log are read.
        backup: a backup to start from, instead of the directory's snapshots.
        index: the index up to which commands are applied when the replay opens. Defaults to the
            backup's index or, without a backup, to the last command that is known to be committed.
        time: an alternative to ``index``: apply the commands up to this time. A time without a time
            zone is taken as local time.
        skip: the indexes of commands to leave out.
        rerun_from: rerun all commands from this index on with the code of ``machine``, even if a
            snapshot already includes them or a different program originally ran them. By default,
            the replay starts from the newest suitable snapshot. Before it reruns a command that was
            logged under another label, the replay applies the state machine's pending migrations,
            unless the replayed log contains them.
        skip_calls: see ``Replica``.
        uncommitted: also replay the entries at the end of the log that are not known to be
            committed.

    Attributes:
        machine: the state machine. You can read and change its attributes between commands.
        first_index: the index of the snapshot or backup from which the replay started.
        result: the result of the last command, as JSON values if a client sent the command. It is
            ``{"refused": reason}`` if the command raised ``Refused``, and ``{"failed": ...}`` for
            any other exception.

    Raises:
        ConfigError: the requested state is not available, in which case the message lists the
            available states. Also raised if a different program ran some of the commands that have
            to be replayed, and you did not pass ``rerun_from``.
        StorageError: the data cannot be read, or belongs to other state machines.
        Halted: a snapshot or a command failed in a way that would halt a member.
    """

    def __init__(
        self,
        machine: M,
        directory: Path | str | None = None,
        *,
        backup: Path | str | None = None,
        index: int | None = None,
        time: datetime.datetime | str | None = None,
        skip: Collection[int] = (),
        rerun_from: int | None = None,
        skip_calls: Sequence[str] = (),
        uncommitted: bool = False,
    ) -> None:
        require_machine(machine)
        if adapter_of(machine).context is not None:
            raise ConfigError("this machine has belonged to a member or a replay: create a new one")
        if index is not None and time is not None:
            raise ConfigError("give either an index or a time")
        self.machine = machine
        self.result: Any = None
        self._has_own_events = False
        self._has_warned = False
        self._loop = asyncio.new_event_loop()
        with contextlib.ExitStack() as self._resources:
            self._resources.callback(self._loop.close)
            temporary = tempfile.TemporaryDirectory(prefix="raftyard-")
            self._directory = Path(self._resources.enter_context(temporary))
            base = self._read(directory, backup)
            history = self._history
            if uncommitted:
                history.commit_index = history.last_index
            is_chosen = index is not None
            if time is not None:
                index = index_at(history, time)
            elif index is None:
                index = base.position.index if base else history.commit_index
            if not is_chosen and (omission := omitted_commands(history, index)):
                log.warning(f"{omission}. Use another member's directory, or uncommitted=True")
            self._first_target = index
            self._reruns = rerun_from is not None
            self._describer = Describer(history)
            self._skip = frozenset(skip)
            self._describer.verdicts |= dict.fromkeys(skip, _SKIPPED)
            if outside := [each for each in skip if not history.entry(each)]:
                raise ConfigError(f"index {outside[0]} cannot be skipped: it is not in the log")
            changed = [*skip, *(() if rerun_from is None else [max(1, rerun_from)])]
            if base and changed and min(changed) <= base.position.index:
                raise ConfigError(
                    f"the backup has the commands up to index {base.position.index}, so it cannot "
                    f"change at index {min(changed)}. Omit that option, or use an earlier backup"
                )
            if rerun_from is None and (initial := InitialStates.read(history.directory)):
                initial.write(self._directory)
            self._start(base, min([index, *(each - 1 for each in changed)]), skip_calls)
            if rerun_from is None and (refusal := self._programs.refusal(self.index, index)):
                raise ConfigError(refusal)
            self.run_to(index)
            self._resources = self._resources.pop_all()

    def _read(self, directory: Path | str | None, backup: Path | str | None) -> StoredState | None:
        """Read the directory's history and the description of the group; return the backup."""
        if directory is not None:
            self._history = history = read_history(directory)
            group = stored_group(history.directory)
            self._cluster, self._members = group.cluster if group else "", history.members
            with storage_errors(f"cannot read {directory}"), contextlib.suppress(FileNotFoundError):
                shutil.copyfile(history.directory / FILE_NAME, self._directory / FILE_NAME)
        if backup is None:
            if directory is None:
                raise ConfigError("a replay needs a data directory, a backup, or both")
            return None
        reader = self._resources.enter_context(open_backup(backup))
        info = reader.info
        position = Position(info.index, info.term, info.clock_ms)
        if directory is None:
            self._history = StoredHistory(self._directory, info.index, [], info.index, [])
            self._cluster, self._members = info.cluster, info.members
            if info.machine is not None:
                (self._directory / FILE_NAME).write_text(json.dumps(info.machine))
            return StoredState(position, reader.chunks)
        entry = history.entry(info.index)
        is_other = info.cluster != self._cluster or (entry and entry.clock_ms != info.clock_ms)
        if is_other or not history.continues(position):
            raise ConfigError(
                f"the log in {directory} does not continue the backup {backup}, which has the "
                f"index {info.index}. The log has the commands {history.base_index + 1} to "
                f"{history.last_index}, and both must be from the same group"
            )
        history.commit_index = max(history.commit_index, info.index)
        return StoredState(position, reader.chunks)

    def _start(self, base: StoredState | None, index: int, skip_calls: Sequence[str]) -> None:
        """Start the node with the newest state that is not after ``index``."""
        history, adapter = self._history, adapter_of(self.machine)
        parts = self.machine.machines.values() if isinstance(self.machine, MachineSet) else ()
        for each in map(adapter_of, parts or [self.machine]):
            if not each.own.open_storage and each.position().index:
                raise ConfigError("a replay would change this machine's files: give it new ones")
        if base is None:
            bases = [each for each in base_states(history) if _position(each).index <= index]
            has_files = adapter.is_durable and (history.directory / MACHINES_DIRECTORY).is_dir()
            is_latest = has_files and index >= history.commit_index
            if is_latest and not history.is_in_use():
                self._copy_machines()
            elif bases:
                base = _newest_intact(bases)
            elif has_files and self._reruns_unsaved_commands(index):
                log.warning("on-disk machines keep the effects of the commands in their files")
                self._copy_machines()
            else:
                raise self._unavailable(index)
        decided = {k: notes.Note(verdict=each) for k, each in self._describer.verdicts.items()}
        notes.FILE.write(self._directory, notes.Notes(decided).content())
        self._node = node = ReplayNode(self.machine, self._directory, base, skip_calls)
        self._resources.callback(lambda: self._run(node.stop()))
        node.group.gate.promises.dropped = dropped_by_begins(history)
        self._run(node.start())
        verdicts = self._describer.verdicts
        skipped = {key for key in verdicts if verdicts[key].outcome is Outcome.SKIPPED}
        omitted = skipped | self._describer.dropped
        self._programs = ProgramCheck(history, node.program(), omitted)
        self._migrations = RerunMigrations(node, history, omitted)
        self.first_index = node.visible_index()
        if node.visible_index() > history.commit_index and not base:  # its files are ahead
            history.commit_index = min(node.visible_index(), history.last_index)
            self.run_to(history.commit_index)
        elif self.index > index:
            raise ConfigError(f"index {index} is before the backup, which has index {self.index}")
        if self.index < history.base_index:
            raise self._unavailable(index)

    def _reruns_unsaved_commands(self, after_index: int) -> bool:
        """Return whether to rerun what a stopped member would replay, as its status advises."""
        history = self._history
        if self._skip or self._first_target < history.commit_index or history.is_in_use():
            return False
        checkpoint = read_checkpoint(history.directory)
        return checkpoint is not None and checkpoint.position.index == after_index

    def _copy_machines(self) -> None:
        source = self._history.directory
        with storage_errors(f"cannot copy the machines of {source} to {self._directory}"):
            shutil.copytree(source / MACHINES_DIRECTORY, self._directory / MACHINES_DIRECTORY)
            with contextlib.suppress(FileNotFoundError):
                shutil.copyfile(source / CHECKPOINT_FILE, self._directory / CHECKPOINT_FILE)

    def _unavailable(self, index: int) -> ConfigError:
        history = self._history
        if history.directory == self._directory:
            return ConfigError(f"a backup has only the index {self.index}: add a data directory")
        advice = ""
        if index == history.commit_index and history.is_in_use():
            advice = ". Its member runs: stop it, or save a backup of the running group"
        elif history.base_index <= index <= history.commit_index:
            advice = f". Begin with a backup that has an index from {history.base_index} to {index}"
        elif history.commit_index < index <= history.last_index:
            advice = ". That command is not known to be committed; --uncommitted uses it anyway"
        return ConfigError(
            f"the state at index {index} is not available: {history.directory} has "
            f"{describe_range(history)}{advice}"
        )

    def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run the node in the caller's thread, where a debugger is, unless that has a loop."""
        if self._loop.is_closed():
            work.close()
            raise Stopped("the replay was closed")
        if asyncio._get_running_loop() is None:
            return self._run_loop(work)
        with ThreadPoolExecutor(1, "raftyard-replay") as thread:
            return thread.submit(self._run_loop, work).result()

    def _run_loop[T](self, work: Coroutine[Any, Any, T]) -> T:
        with replaying():
            return self._loop.run_until_complete(work)

    @property
    def index(self) -> int:
        """The index of the last command that has been applied."""
        return self._node.applied.index

    @property
    def last_index(self) -> int:
        """The highest index that the replay can reach."""
        return self._history.commit_index

    def peek(self) -> LoggedCommand | None:
        """Return the next command without applying it; None at the end of the log."""
        entry = self._history.entry(self.index + 1) if self.index < self.last_index else None
        command = entry and self._describer.describe(entry)
        if entry and command and command.kind == "timer":  # only the state has its call
            schedule = self._node.group.machine.schedule
            if call := describe_call(schedule.call_of(command.arguments, entry.clock_ms)):
                return attrs.evolve(command, machine=command.arguments["machine"], **call)
        return command

    def step(self) -> LoggedCommand | None:
        """Apply the next command and return it; None at the end of the log."""
        if (command := self.peek()) is not None:
            self.run_to(command.index)
        return command

    def __iter__(self) -> Iterator[LoggedCommand]:
        """Apply the following commands, and yield each one after it was applied."""
        return iter(self.step, None)

    def run_to(self, index: int) -> None:
        """Apply the commands up to ``index``. A replay cannot go back."""
        if index > self.last_index:
            raise self._unavailable(index)
        if not self._has_warned and (warning := self._programs.warning(self.index, index)):
            self._has_warned = True
            log.warning(warning)
        history = self._history
        end = self._first_target if index <= self._first_target else self.last_index
        while self.index < index:
            start = self.index - history.base_index
            entries = history.entries[start : start + min(PART_ENTRIES, index - self.index)]
            if self._reruns:
                entries = entries[: self._run(self._migrations.prepare(entries, end))]
            self._apply(entries)

    def apply(self, command: bytes, machine: str = "") -> Any:
        """Apply a new command at the next index. The rest of the log is then no longer replayed.

        It returns the command's result, or raises ``Refused`` or ``CommandFailed``.

        Args:
            command: the encoded command, for example from ``MethodMachine.encode``.
            machine: the name of its machine, if there are several.
        """
        node, history = self._node, self._history
        command = node.prepare_command(prefix_of(machine) + command if machine else command)
        index, at = self.index + 1, node.applied
        entry = Entry(max(1, at.term), index, at.clock_ms or node.clock_ms(), command)
        history.entries[index - 1 - history.base_index :] = [entry]
        history.commit_index = index
        node.forget_verdicts()
        if not self._has_own_events:
            # The group has given the positions and IDs of this index to other events.
            time = node.group.time
            time.group_id = secrets.token_hex(8)
            if NUMBERS_JUMP_AT_RESTORE.applies_in(time.release):
                time.restores += (Restore(at.index, node.clock_ms()),)
            self._has_own_events = True
        self._apply([entry])
        raise_error(self.result)
        return self.result

    def _apply(self, entries: list[Entry]) -> list[Any]:
        results = self._run(self._node.apply_entries(entries))
        if self._skip:
            for index in self._node.group.machine.schedule.missed_runs:
                if index > min(self._skip) and index not in self._skip:
                    raise ConfigError(
                        f"the entry {index} finds no timer: it names a number, as release 0.3.0 "
                        "does, and skipping has changed the numbers. Correct the state with a "
                        f"further command instead, or also skip {index} to continue without "
                        "that run"
                    )
        self.result = results[-1]
        if type(self.result) is EncodedResult:
            with contextlib.suppress(ValueError):
                self.result = loads_untagged(*self.result.values())
        if any(is_failure(each) and each["failed"]["error"] == "BdbQuit" for each in results):
            self._node.halt("the debugger has ended a command")
            raise bdb.BdbQuit
        return results

    def save(self, path: Path | str) -> BackupInfo:
        """Write the current state as a backup; see ``Replica.backup``.

        Raises:
            SnapshotFailed, StorageError: the state or the file cannot be written.
        """
        return self._run(self._save(path))

    async def _save(self, path: Path | str) -> BackupInfo:
        self._node.check_running()
        self._node.note_changed_machines()
        position, snapshot = await self._node.take_snapshot()
        with releasing(snapshot):
            info = describe_backup(position, self._directory, self._members)
            return write_backup(path, attrs.evolve(info, cluster=self._cluster), snapshot.chunks())

    def close(self) -> None:
        """Close the state machine, and remove the temporary files.

        You can still read an in-memory state afterwards.
        """
        self._resources.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()
