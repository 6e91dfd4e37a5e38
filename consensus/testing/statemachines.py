"""StateMachineContract: tests of the contract in ``consensus.statemachine``.

Some tests run the machine in another process, to kill it or to change its hash seed, time zone and
host name. The test class must therefore be importable by its module's name, like that of every test
file that pytest can import.
"""

from __future__ import annotations

import abc
import asyncio
import contextlib
import copy
import importlib
import os
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest import mock

import pytest

from consensus.engines.local import LocalEngine, LocalLog
from consensus.errors import DataDamaged, InvalidCommand
from consensus.hosting.deployment.child import run_in_child
from consensus.machines.adapter import Adapter, adapter_of
from consensus.machines.state.attributes import get_state
from consensus.member.node import Node
from consensus.runtime.system.processes import KILLED_STATUS, SIGKILL
from consensus.statemachine import SNAPSHOT_CHUNK_BYTES_MAX, StateMachine, read_chunks, run_steps
from consensus.testing.crashes import killed_after_writes
from consensus.types import Entry, Position, Proposal, ProposalId

CHILD_TIMEOUT_S: Final = 60.0
KILLS_MAX: Final = 4  # number of steps at which a restore or a command is killed
CUTS_MAX: Final = 20  # number of commands after which a machine is restored or reopened
STEPS_MAX: Final = 200

CLOCK_MS: Final = 1_700_000_000_000
TERM: Final = 3

NOT_DETERMINISTIC: Final = (
    "a command reads a clock, draws random numbers, or uses something else that differs between "
    "members. Take the time from the entry (context.now() or self.entry.clock_ms in a "
    "MethodMachine), and random values from context.random() or from arguments"
)
HOST_DEPENDENT: Final = {
    "PYTHONHASHSEED": (
        "the state depends on PYTHONHASHSEED, which differs between members. A command "
        "iterates over a set, or calls hash(): use sorted(...) or a dict instead"
    ),
    "TZ": (
        "the state depends on the time zone (TZ), which may differ between members. A command asks "
        "for the local time or date: take them in UTC, and from the entry (self.entry.clock_ms in "
        "a MethodMachine)"
    ),
    "HOSTNAME": (
        "the state depends on the host's name, which differs between members. Give the command the "
        "name as an argument"
    ),
}
"""Messages for machines whose state depends on one of these variables."""

NO_POSITION: Final = (
    "the reopened machine has a state, but its position is 0, so a restart would apply its "
    "commands twice. Save the position together with the state, and return it from position"
)
WRONG_POSITION: Final = (
    "the position does not belong to the state. Save the index, term and clock_ms of every entry "
    "together with its changes"
)
NOT_DISCARDED: Final = "discard must delete the state and the position, also on disk"

SHARED: Final = "return a copy of what the state holds, such as list(self.items)"

ONE_HOST: Final = {"PYTHONHASHSEED": "1", "TZ": "<-12>12", "HOSTNAME": "one"}
OTHER_HOST: Final = {"PYTHONHASHSEED": "4242", "TZ": "<+14>-14", "HOSTNAME": "other"}
"""Environments of two members. Their zones are 26 hours apart, so that their dates differ."""


def entries_of(commands: Sequence[bytes], first_index: int = 1) -> list[Entry]:
    """Return log entries for commands, of one term and one second apart."""
    return [
        Entry(TERM, index, CLOCK_MS + 1000 * index, command)
        for index, command in enumerate(commands, first_index)
    ]


def position_of(entry: Entry) -> Position:
    """Return the position of a machine that has applied ``entry``."""
    return Position(entry.index, entry.term, entry.clock_ms)


def chunks_of(machine: StateMachine) -> list[bytes]:
    """Take a snapshot and return its chunks."""
    return read_chunks(machine.snapshot())


def restore(machine: StateMachine, chunks: Iterable[bytes], position: Position) -> None:
    """Restore a snapshot completely."""
    run_steps(machine.restore_steps(chunks, position))


class Interrupted(Exception):
    """Raised by the suite during a restore."""


def failing_chunks(chunks: Sequence[bytes], good: int) -> Iterator[bytes]:
    """Yield ``good`` chunks, then raise, like a damaged snapshot file."""
    yield from chunks[:good]
    raise Interrupted


class StateMachineContract(abc.ABC):
    """The contract tests for a state machine.

    Subclass this class and define its abstract methods.
    """

    @abc.abstractmethod
    def make_machine(self, directory: Path) -> StateMachine:
        """Return a new machine. The contract calls ``open_storage`` if it overrides ``position``.

        Only a machine that opens its own files needs ``directory``.
        """

    @abc.abstractmethod
    def commands(self) -> list[bytes]:
        """Return at least four commands that together change every part of the state.

        Include some invalid commands, one that is not idempotent, and one that deletes something.
        If no query shows a part of the state, include a later command that depends on that part.
        """

    @abc.abstractmethod
    def queries(self) -> list[Any]:
        """Return requests whose answers show the state."""

    # -- determinism --------------------------------------------------------------------------

    def test_equal_logs_make_equal_machines(self, tmp_path: Path) -> None:
        """Two machines have the same hash after each entry, and the same answers."""
        with self._machine(tmp_path, "one", 0) as one, self._machine(tmp_path, "two", 0) as two:
            for entry in entries_of(self.commands()):
                one.apply_batch([entry])
                two.apply_batch([entry])
                same = one.state_hash() == two.state_hash()
                assert same, f"two machines differ after {entry}: {NOT_DETERMINISTIC}"
            assert self._answers(one) == self._answers(two)

    def test_batches_change_nothing(self, tmp_path: Path) -> None:
        """Applying entries in a batch gives the same state as applying them one by one."""
        entries = entries_of(self.commands())
        with self._machine(tmp_path, "one", 0) as one, self._machine(tmp_path, "many", 0) as many:
            singly = [one.apply_batch([entry])[0] for entry in entries]
            together = many.apply_batch(entries)
            assert len(together) == len(entries)
            assert [type(result) for result in together] == [type(result) for result in singly]
            same = one.state_hash() == many.state_hash()
            assert same, f"apply_batch differs from single entries, or {NOT_DETERMINISTIC}"
            assert self._answers(one) == self._answers(many)

    def test_commands_change_the_state(self, tmp_path: Path) -> None:
        """Most commands change the state: otherwise this suite could find nothing."""
        commands = self.commands()
        assert len(commands) >= 4, "give the suite at least four commands"
        with self._machine(tmp_path, "machine", 0) as machine:
            seen = {machine.state_hash()}
            for entry in entries_of(commands):
                machine.apply_batch([entry])
                seen.add(machine.state_hash())
        assert len(seen) > len(commands) // 2, "most commands leave the state as it was"

    def test_another_process_changes_nothing(self, tmp_path: Path) -> None:
        """The state is the same in another process, at another time and on another host."""
        one = self._run_child(_directory(tmp_path, "one"))
        _wait_for_next_second()
        if one != self._run_child(_directory(tmp_path, "two"), OTHER_HOST):
            raise AssertionError(self._find_difference(tmp_path, one))
        with self._machine(tmp_path, "here") as here:
            same = here.state_hash().hex() == one
        assert same, f"this process has another state: {NOT_DETERMINISTIC}"

    def test_queries_change_nothing(self, tmp_path: Path) -> None:
        """Queries do not change the state, and the same query has the same answer."""
        with self._machine(tmp_path, "machine") as machine:
            before = machine.state_hash()
            first = self._answers(machine)
            assert self._answers(machine) == first
            assert machine.state_hash() == before

    # -- callers ------------------------------------------------------------------------------

    def test_results_share_nothing_with_the_state(self, tmp_path: Path) -> None:
        """Results do not change with later commands, and callers may change them."""
        given: list[tuple[Any, Any]] = []
        with self._machine(tmp_path, "machine", 0) as machine:
            for entry in entries_of(self.commands()):
                for result in (*machine.apply_batch([entry]), *self._answers(machine)):
                    copied = _copy(result)
                    if result == copied:  # otherwise objects of its type cannot be compared
                        given.append((result, copied))
            for result, copied in given:
                assert result == copied, f"a result changed with a later command: {SHARED}"
            state, answers = machine.state_hash(), _copy(self._answers(machine))
            for result, _ in given:
                _clear(result)
            same = machine.state_hash() == state and self._answers(machine) == answers
            assert same, f"editing a result changed the state of this machine alone: {SHARED}"

    def test_a_prepared_command_does_the_same(self, tmp_path: Path) -> None:
        """A command has the same effect after ``prepare_command``."""
        with (
            self._machine(tmp_path, "plain", 0) as plain,
            self._machine(tmp_path, "prepared", 0) as prepared,
        ):
            for entry in entries_of(self.commands()):
                before, command = prepared.state_hash(), entry.command
                with contextlib.suppress(InvalidCommand):  # a node does not log it
                    command = prepared.prepare_command(command)
                assert isinstance(command, bytes), "prepare_command must return bytes"
                assert prepared.state_hash() == before, "prepare_command changes the state"
                prepared.apply_batch([entry._replace(command=command)])
                plain.apply_batch([entry])
                same = prepared.state_hash() == plain.state_hash()
                assert same, f"prepare_command makes another command of {entry.command!r}"

    # -- snapshots ----------------------------------------------------------------------------

    def test_a_snapshot_restores_the_state(self, tmp_path: Path) -> None:
        """Restoring a snapshot reproduces its state, whatever the state machine held before.

        The restored state machines then behave identically.
        """
        last = entries_of(self.commands())[-1]
        more = entries_of(self.commands(), last.index + 1)
        for applied in (0, len(self.commands()) // 2):
            with (
                self._machine(tmp_path, f"source{applied}") as source,
                self._machine(tmp_path, f"ahead{applied}") as ahead,
                self._machine(tmp_path, f"target{applied}", applied) as target,
            ):
                restore(target, chunks_of(source), position_of(last))
                self._check_restored(target, source, ahead, "(snapshot after the last command)")
                if target.position().index:
                    same = target.position() == position_of(last)
                    assert same, "restore_steps must save its position together with the state"
                ahead.apply_batch(more)
                target.apply_batch(more)
                same = target.state_hash() == ahead.state_hash()
                assert same, _describe_difference("diverges on later commands", target, ahead)

    def test_a_restore_between_commands_changes_nothing(self, tmp_path: Path) -> None:
        """After a restore in the middle of the log, the remaining commands have the same results.

        This finds omitted state that neither the queries nor the hash of a snapshot show.
        """
        entries = entries_of(self.commands())
        for cut in _cuts(entries):
            with (
                self._machine(tmp_path, f"source{cut}", cut) as source,
                self._machine(tmp_path, f"twin{cut}", cut) as twin,
                self._machine(tmp_path, f"empty{cut}", 0) as empty,
                self._machine(tmp_path, f"behind{cut}", cut - 1) as behind,
            ):
                chunks, when = chunks_of(source), f"(snapshot after command {cut})"
                for target in empty, behind:
                    restore(target, chunks, position_of(entries[cut - 1]))
                    self._check_restored(target, source, twin, when)
                for entry in entries[cut:]:
                    expected = source.apply_batch([entry])
                    is_comparable = twin.apply_batch([entry]) == expected
                    for target in empty, behind:
                        found = target.apply_batch([entry])
                        assert not is_comparable or found == expected, _describe_difference(
                            f"has another result for {entry.command!r} {when}", target, source
                        )
                for target in empty, behind:
                    self._check_restored(target, source, twin, f"after the last command {when}")

    def test_a_snapshot_is_frozen(self, tmp_path: Path) -> None:
        """Later commands do not change a snapshot, however late and often it is read."""
        entries = entries_of(self.commands())
        half = len(entries) // 2
        with (
            self._machine(tmp_path, "machine", half) as machine,
            self._machine(tmp_path, "target", 0) as target,
        ):
            before = machine.state_hash()
            frozen = machine.snapshot()
            next(frozen.freeze_steps(), None)
            pieces = frozen.chunks()
            first = next(pieces, b"")
            machine.apply_batch(entries[half:])
            chunks = [first, *pieces]
            assert b"".join(frozen.chunks()) == b"".join(chunks)
            frozen.release()
            restore(target, chunks, position_of(entries[half - 1]))
            same = target.state_hash() == before
            assert same, "later commands changed a snapshot: snapshot must return a copy"

    def test_chunks_are_bounded(self, tmp_path: Path) -> None:
        """Snapshot chunks are small enough to write or send without blocking the event loop."""
        with self._machine(tmp_path, "machine") as machine:
            assert max(map(len, chunks_of(machine)), default=0) <= SNAPSHOT_CHUNK_BYTES_MAX

    # -- interrupted restores -----------------------------------------------------------------

    def test_a_failed_restore_leaves_old_or_new(self, tmp_path: Path) -> None:
        """A restore that fails or is abandoned at any step leaves the old state or the new one."""
        chunks, position, steps, hashes = self._two_states(tmp_path)
        for kept in range(len(chunks) + 1):
            with self._machine(tmp_path, f"raised{kept}", 1) as machine:
                with contextlib.suppress(Interrupted):
                    restore(machine, failing_chunks(chunks, kept), position)
                _check_old_or_new(machine, hashes, f"chunks end after {kept}")
        for stop in range(min(steps, STEPS_MAX)):
            with self._machine(tmp_path, f"closed{stop}", 1) as machine:
                restoring = machine.restore_steps(chunks, position)
                for _ in range(stop + 1):
                    run_steps([next(restoring, None)])
                close = getattr(restoring, "close", None)
                if close is not None:
                    close()
                _check_old_or_new(machine, hashes, f"abandoned at step {stop + 1} of {steps}")

    def test_a_killed_restore_leaves_old_or_new(self, tmp_path: Path) -> None:
        """A process that is killed during a restore leaves the old state or the new one on disk."""
        _, _, steps, hashes = self._two_states(tmp_path)
        self._skip_unless_durable(tmp_path)
        for number in sorted({steps * kill // KILLS_MAX for kill in range(KILLS_MAX + 1)}):
            directory = _directory(tmp_path, f"killed{number}")
            outcome = self._run_child(directory, work=partial(_kill_restore, number))
            assert outcome in ("killed", "done")
            with self._machine(tmp_path, directory.name, 0) as machine:
                _check_old_or_new(machine, hashes, f"killed at step {number} of {steps}")

    # -- durable machines ---------------------------------------------------------------------

    def test_a_durable_machine_is_a_prefix_of_its_log(self, tmp_path: Path) -> None:
        """A reopened durable state machine has exactly the state of the log up to its position."""
        entries = entries_of(self.commands())
        at = self._check_reopened(tmp_path, len(entries))
        self._skip_unless_durable(tmp_path)
        assert at in map(position_of, entries), f"{at}: {WRONG_POSITION}"
        for cut in _cuts(entries):  # a later command may delete the part that is never saved
            self._check_reopened(tmp_path, cut)

    def test_a_killed_command_takes_effect_once(self, tmp_path: Path) -> None:
        """After a kill during or after a command, resuming from the position gives the right state.

        The operating system keeps unsynced writes of a killed process, so this tests no syncing.
        """
        self._skip_unless_durable(tmp_path)
        index = self._find_not_idempotent(tmp_path)
        entries = entries_of(self.commands()[:index])
        with self._machine(tmp_path, "expected", index) as expected:
            wanted = expected.state_hash()
        when = f"after a kill in {entries[-1].command!r}"
        for writes in range(1, KILLS_MAX + 1):
            directory = _directory(tmp_path, f"killed{writes}")
            outcome = self._run_child(directory, work=partial(_kill_command, index, writes))
            try:
                with self._machine(tmp_path, directory.name, 0) as again:
                    if remaining := entries[again.position().index :]:
                        again.apply_batch(remaining)
                    same = again.state_hash() == wanted
            except DataDamaged:
                pass  # a node rebuilds such a machine
            except Exception as error:
                error.add_note(f"{when}, the machine cannot resume. Write its files atomically")
                raise
            else:
                assert same, f"{when}, {WRONG_POSITION}"
            if outcome == "done":
                break

    def test_discarding_empties_it(self, tmp_path: Path) -> None:
        """A discarded state machine is empty and at index 0, even after it is reopened."""
        with self._machine(tmp_path, "fresh", 0) as fresh:
            with self._machine(tmp_path, "machine") as machine:
                durable = machine.position().index > 0
                machine.discard()
                assert machine.position() == Position(), NOT_DISCARDED
                assert not durable or machine.state_hash() == fresh.state_hash(), NOT_DISCARDED
            if durable:
                with self._machine(tmp_path, "machine", 0) as machine:
                    assert machine.position() == Position(), NOT_DISCARDED
                    assert machine.state_hash() == fresh.state_hash(), NOT_DISCARDED

    @pytest.mark.parametrize("case", ["same log", "another term", "a shorter log", "another group"])
    def test_the_log_decides(self, tmp_path: Path, case: str) -> None:
        """After a restart with any log, the machine has the state of that log."""
        with self._machine(tmp_path, "machine"):
            pass
        entries = entries_of(self.commands())
        if case == "a shorter log":
            entries.pop()
        log = LocalLog(group_id=9 if case == "another group" else 0)
        log.term = TERM + 1 if case == "another term" else TERM
        log.append(
            [
                Proposal(ProposalId(1, 1, entry.index), entry.clock_ms, entry.command)
                for entry in entries
            ]
        )
        with self._machine(tmp_path, "expected", 0) as expected:
            for entry in entries:
                expected.apply_batch([entry._replace(term=log.term)])
            wanted = expected.state_hash()

        async def run() -> None:
            again = self.make_machine(_directory(tmp_path, "machine"))
            # The pause keeps timers that are due by now from changing the state.
            async with Node(again, LocalEngine("one", log), pause_at=len(entries) + 1) as node:
                assert node.status().applied_index == len(entries)
                assert node.state_hash()[1] == wanted

        asyncio.run(run())

    # -- inside -------------------------------------------------------------------------------

    @contextlib.contextmanager
    def _machine(self, tmp_path: Path, name: str, applied: int | None = None) -> Iterator[Adapter]:
        """Open the machine in the directory ``name`` and apply that many commands, or all."""
        machine = adapter_of(self.make_machine(_directory(tmp_path, name)))
        machine.storage.open(_directory(tmp_path, name))
        if entries := entries_of(self.commands()[:applied]):
            machine.apply_batch(entries)
        try:
            yield machine
        finally:
            machine.close()

    def _answers(self, machine: StateMachine) -> list[Any]:
        return [machine.query(request) for request in self.queries()]

    def _check_restored(self, target: Adapter, source: Adapter, twin: Adapter, when: str) -> None:
        """Compare ``target`` with ``source``, whose commands ``twin`` has also applied.

        An answer that differs even for ``twin``, such as NaN or an exception, cannot be compared.
        """
        same = target.state_hash() == source.state_hash()
        assert same, _describe_difference(f"has another state_hash {when}", target, source)
        answers = zip(*map(self._answers, (target, source, twin)), strict=True)
        same = all(found == expected for found, expected, again in answers if again == expected)
        assert same, _describe_difference(f"answers queries differently {when}", target, source)

    def _check_reopened(self, tmp_path: Path, applied: int) -> Position:
        """Reopen a machine after that many commands, check its state, and return its position."""
        with self._machine(tmp_path, f"machine{applied}", applied):
            pass
        with self._machine(tmp_path, f"machine{applied}", 0) as again:
            at = again.position()
            with self._machine(tmp_path, f"twin{applied}", at.index) as twin:
                same = again.state_hash() == twin.state_hash()
        problem = WRONG_POSITION if at.index else NO_POSITION
        assert same, f"after command {applied} and a restart, {problem}"
        return at

    def _find_not_idempotent(self, tmp_path: Path) -> int:
        """Return the index of the first command that changes the state if repeated, or the last."""
        with self._machine(tmp_path, "repeating", 0) as machine:
            for index, command in enumerate(self.commands(), 1):
                first, second = entries_of([command, command], 2 * index - 1)
                try:
                    machine.apply_batch([first])
                    once = machine.state_hash()
                    machine.apply_batch([second._replace(clock_ms=first.clock_ms)])
                except Exception:  # the application may never send it twice, or at this index
                    return index
                if machine.state_hash() != once:
                    return index
        return len(self.commands())

    def _two_states(self, tmp_path: Path) -> tuple[list[bytes], Position, int, Mapping[bytes, int]]:
        """Compare the states after the first command and after all.

        Returns:
            a snapshot of the latter, its position, the steps of restoring it into the former, and
            the hashes of both states with their indexes.
        """
        position = position_of(entries_of(self.commands())[-1])
        with self._machine(tmp_path, "old", 1) as old, self._machine(tmp_path, "new") as new:
            hashes = {old.state_hash(): 1, new.state_hash(): position.index}
            assert len(hashes) == 2
            chunks = chunks_of(new)
            steps = len([run_steps([step]) for step in old.restore_steps(chunks, position)])
        return chunks, position, steps, hashes

    def _skip_unless_durable(self, tmp_path: Path) -> None:
        with self._machine(tmp_path, "is-durable") as machine:
            if not machine.position().index:
                pytest.skip("not a durable machine")

    def _find_difference(self, tmp_path: Path, one: str) -> str:
        """Return why the hash was not ``one`` elsewhere, by changing one variable at a time."""
        if self._run_child(_directory(tmp_path, "again")) == one:
            for name, message in HOST_DEPENDENT.items():
                host = {**ONE_HOST, name: OTHER_HOST[name]}
                if self._run_child(_directory(tmp_path, name), host) != one:
                    return message
        return NOT_DETERMINISTIC

    def _run_child(
        self, directory: Path, host: Mapping[str, str] = ONE_HOST, work: _Work | None = None
    ) -> str:
        """Return the result of ``work`` or ``_apply_all`` in another process, or "killed"."""
        suite = type(self)
        main = partial(_child, suite.__module__, suite.__qualname__, work or _apply_all, directory)
        start = partial(subprocess.Popen, env={**os.environ, **host})
        try:
            return run_in_child(main, CHILD_TIMEOUT_S, start)
        except subprocess.CalledProcessError as ended:
            assert ended.returncode == KILLED_STATUS, "a child process has failed; see its stderr"
            return "killed"


_Work = Callable[[StateMachineContract, Path, str], str]
"""The task of a child process. It gets the parent and the name of the machine's directory."""


def _cuts(entries: Sequence[Entry]) -> range:
    """Return evenly spaced indexes before the last entry."""
    return range(1, len(entries), len(entries) // (CUTS_MAX + 1) + 1)


def _directory(tmp_path: Path, name: str) -> Path:
    path = tmp_path / name
    path.mkdir(exist_ok=True)
    return path


def _check_old_or_new(machine: StateMachine, hashes: Mapping[bytes, int], when: str) -> None:
    """Check that a machine has one of the states in ``hashes``, and the index of that state."""
    found, at = machine.state_hash(), machine.position()
    assert found in hashes, f"{when}: neither the old state nor the new"
    assert at.index in (0, hashes[found]), f"{when}: position {at} does not belong to the state"


def _copy(result: Any) -> Any:
    """Return a copy of a result, or the result itself if it cannot be copied."""
    try:
        return copy.deepcopy(result)
    except Exception:
        return result


def _clear(result: Any) -> None:
    """Remove everything from a result and from the containers in it."""
    if isinstance(result, Mapping):
        inner = list(result.values())
    elif isinstance(result, list | tuple | set | frozenset):
        inner = list(result)
    else:
        return
    for each in inner:
        _clear(each)
    if isinstance(result, dict | list | set):
        result.clear()


def _wait_for_next_second() -> None:
    """Wait until the clock shows another second, in case the machine uses whole seconds."""
    began = int(time.time())
    while int(time.time()) == began:
        time.sleep(0.01)


def _describe_difference(what: str, restored: Adapter, source: Adapter) -> str:
    """Return a message with the plain attributes in which two machines differ."""
    ours, theirs = _plain_attributes(restored), _plain_attributes(source)
    names = [name for name in {**theirs, **ours} if ours.get(name) != theirs.get(name)]
    return (
        f"after a restore the machine differs: it {what}. "
        "Its snapshot leaves something out, or restore does not put it back"
        + (f"; look at {', '.join(names)}" if names else "")
    )


def _plain_attributes(adapter: Adapter) -> dict[str, Any]:
    plain = (bool, int, float, str, bytes, list, tuple, dict, set)
    attributes = get_state(adapter.machine)
    return {name: value for name, value in attributes.items() if isinstance(value, plain)}


def _child(module: str, qualname: str, work: _Work, path: Path, _: Path) -> str:
    # Before the import of the machine's module. Only root can change a process's host name.
    mock.patch("socket.gethostname", return_value=os.environ["HOSTNAME"]).start()
    kind: Any = importlib.import_module(module)
    for part in qualname.split("."):
        kind = getattr(kind, part)
    return work(kind(), path.parent, path.name)


def _apply_all(suite: StateMachineContract, parent: Path, name: str) -> str:
    with suite._machine(parent, name) as machine:
        return machine.state_hash().hex()


_NEVER_CLOSED: Final = contextlib.ExitStack()
"""Keeps a machine open until its child process exits, which it does without any cleanup."""


def _kill_command(
    index: int, writes: int, suite: StateMachineContract, parent: Path, name: str
) -> str:
    machine = _NEVER_CLOSED.enter_context(suite._machine(parent, name, index - 1))
    entry = entries_of(suite.commands())[index - 1]
    with killed_after_writes(parent / name, writes):
        machine.apply_batch([entry])
    return "done"


def _kill_restore(kill_at: int, suite: StateMachineContract, parent: Path, name: str) -> str:
    with suite._machine(parent, f"source-of-{name}") as source:
        chunks = chunks_of(source)
    with suite._machine(parent, name, 1):
        pass  # closed, so that the old state is on disk
    with suite._machine(parent, name, 0) as machine:
        position = position_of(entries_of(suite.commands())[-1])
        for number, step in enumerate(machine.restore_steps(chunks, position)):
            if number == kill_at:
                os.kill(os.getpid(), SIGKILL)
            run_steps([step])
    return "done"
