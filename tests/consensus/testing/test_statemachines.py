"""The contract of state machines, for the framework's own machines and for faulty ones."""

from __future__ import annotations

import datetime
import json
import random
import socket
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

from consensus import BytesSnapshot, Entry, MethodMachine, Position, StateMachine, command, query
from consensus.testing import RecordingMachine, StateMachineContract


class Votes(MethodMachine):
    """A ``MethodMachine`` in memory."""

    def __init__(self) -> None:
        self.votes: dict[str, int] = {}
        self.last_ms = 0

    @command
    def vote(self, name: str) -> int:
        self.votes[name] = self.votes.get(name, 0) + 1
        self.last_ms = self.entry.clock_ms
        return self.votes[name]

    @query
    def count(self, name: str) -> int:
        return self.votes.get(name, 0)


class TestMethodMachine(StateMachineContract):
    def make_machine(self, directory: Path) -> StateMachine:
        return Votes()

    def commands(self) -> list[bytes]:
        names = ["ann", "bob", "ann", "cas"]
        return [*(Votes.encode("vote", name=name) for name in names), b"not a call"]

    def queries(self) -> list[Any]:
        return [Votes.encode("count", name=name) for name in ("ann", "bob", "cas", "dan")]


class TestMemory(StateMachineContract):
    def make_machine(self, directory: Path) -> StateMachine:
        return RecordingMachine()

    def commands(self) -> list[bytes]:
        return [b"%d" % number for number in range(6)]

    def queries(self) -> list[Any]:
        return [None]


class TestDurable(TestMemory):
    def make_machine(self, directory: Path) -> StateMachine:
        return RecordingMachine(directory)


class NotANumber(RecordingMachine):
    """Correct, although its early answers equal nothing, like the average of no numbers."""

    def query(self, request: Any) -> Any:
        answer = super().query(request)
        return answer if len(answer) > 3 else float("nan")


class ByIndex(RecordingMachine):
    """Correct for the suite's log: the first command is idempotent, and the next needs index 2."""

    def apply(self, entry: Entry) -> int:
        assert entry.command != b"1" or entry.index == 2
        return 0 if entry.command == b"0" and entry.index > 1 else super().apply(entry)


class BySet(RecordingMachine):
    """Wrong: its state depends on the order of a set."""

    def apply(self, entry: Entry) -> int:
        entries = {f"{entry.command!r}{letter}" for letter in "abcdefgh"}
        return super().apply(
            Entry(entry.term, entry.index, entry.clock_ms, "".join(entries).encode())
        )


class ByClock(RecordingMachine):
    """Wrong: it uses a clock."""

    def apply(self, entry: Entry) -> int:
        return super().apply(
            Entry(entry.term, entry.index, entry.clock_ms, b"%d" % time.perf_counter_ns())
        )


class BySecond(RecordingMachine):
    """Wrong: it uses a clock with a resolution of one second."""

    def apply(self, entry: Entry) -> int:
        return super().apply(
            Entry(entry.term, entry.index, entry.clock_ms, b"%d" % int(time.time()))
        )


class ByDay(RecordingMachine):
    """Wrong: it uses the local date."""

    def apply(self, entry: Entry) -> int:
        today = datetime.date.today().isoformat().encode()
        return super().apply(Entry(entry.term, entry.index, entry.clock_ms, today))


class ByHost(RecordingMachine):
    """Wrong: it uses the name of its host."""

    def apply(self, entry: Entry) -> int:
        host = socket.gethostname().encode()
        return super().apply(Entry(entry.term, entry.index, entry.clock_ms, host))


class ByChance(RecordingMachine):
    """Wrong: it uses random numbers."""

    def apply(self, entry: Entry) -> int:
        return super().apply(
            Entry(entry.term, entry.index, entry.clock_ms, b"%d" % random.getrandbits(64))
        )


class Forgetful(Votes):
    """Wrong: its snapshot has no ``last_ms``."""

    def dump_state(self) -> Any:
        return {"votes": self.votes}

    def load_state(self, state: Any) -> None:
        self.votes = state["votes"]

    @query
    def last(self) -> int:
        return self.last_ms


class InPlace(RecordingMachine):
    """Wrong: it changes its state in each step of a restore."""

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[None]:
        self.commands = []
        self._save()
        yield
        data = b"".join(chunks)
        yield
        for text in json.loads(data):
            self.commands.append(bytes.fromhex(text))
            self._save()
            yield
        self._position = position
        self._save()


class UnfrozenSnapshot(RecordingMachine):
    """Wrong: its snapshot contains later commands."""

    def snapshot(self) -> BytesSnapshot:
        machine = self

        class Late(BytesSnapshot):
            def chunks(self) -> Iterator[bytes]:
                yield b""
                yield from RecordingMachine.snapshot(machine).chunks()

        return Late(b"")


class Sharing(RecordingMachine):
    """Wrong: a query returns its own list."""

    def query(self, request: Any) -> list[bytes]:
        return self.commands


class Rewriting(RecordingMachine):
    """Wrong: ``prepare_command`` changes the command."""

    def prepare_command(self, command: bytes) -> bytes:
        return command + b"!"


class IgnoresDiscard(RecordingMachine):
    """Wrong: ``discard`` does nothing."""

    def discard(self) -> None:
        self.discarded += 1


class NoPosition(RecordingMachine):
    """Wrong: its state is on disk, but its position stays 0."""

    def position(self) -> Position:
        return Position()


class IndexOnly(RecordingMachine):
    """Wrong: its position has no term and no time."""

    def position(self) -> Position:
        return Position(super().position().index)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("machine", "durable", "test", "text"),
    [
        (BySet, False, "test_another_process_changes_nothing", "depends on PYTHONHASHSEED"),
        (BySecond, False, "test_another_process_changes_nothing", "entry.clock_ms"),
        (ByDay, False, "test_another_process_changes_nothing", "depends on the time zone"),
        (ByHost, False, "test_another_process_changes_nothing", "depends on the host's name"),
        (ByChance, False, "test_another_process_changes_nothing", "draws random numbers"),
        (ByClock, False, "test_equal_logs_make_equal_machines", "entry.clock_ms"),
        (InPlace, False, "test_a_failed_restore_leaves_old_or_new", "neither the old state"),
        (InPlace, True, "test_a_killed_restore_leaves_old_or_new", "neither the old state"),
        (UnfrozenSnapshot, False, "test_a_snapshot_is_frozen", "must return a copy"),
        (Sharing, False, "test_results_share_nothing_with_the_state", "return a copy"),
        (Rewriting, False, "test_a_prepared_command_does_the_same", "makes another command"),
        (IgnoresDiscard, True, "test_discarding_empties_it", "discard must delete"),
        (NoPosition, True, "test_a_durable_machine_is_a_prefix_of_its_log", "commands twice"),
        (IndexOnly, True, "test_a_durable_machine_is_a_prefix_of_its_log", "term and clock_ms"),
    ],
)
def test_the_suite_finds_faulty_machines(
    tmp_path: Path, machine: type[RecordingMachine], durable: bool, test: str, text: str
) -> None:
    suite = globals()[f"Suite{machine.__name__}{'Durable' if durable else ''}"]()
    with pytest.raises(AssertionError, match=text):
        getattr(suite, test)(tmp_path)


def test_attributes_missing_in_a_snapshot_are_named(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=r"leaves something out.*; look at last_ms"):
        SuiteForgetful().test_a_snapshot_restores_the_state(tmp_path)


def test_answers_that_cannot_be_compared_do_not_fail_a_restore(tmp_path: Path) -> None:
    _suite(NotANumber, False)().test_a_restore_between_commands_changes_nothing(tmp_path)


def test_a_command_may_depend_on_its_place_in_the_log(tmp_path: Path) -> None:
    assert _suite(ByIndex, False)()._find_not_idempotent(tmp_path) == 2


def test_without_pytest_the_error_names_the_extra() -> None:
    code = "import sys; sys.modules['pytest'] = None; import consensus.testing"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60)
    assert "needs pytest: pip install pytest" in done.stderr.splitlines()[-1]


def _suite(machine: type[RecordingMachine], durable: bool) -> type[StateMachineContract]:
    """Return a suite for a faulty machine. Child processes import it; pytest does not run it."""

    def make_machine(self: StateMachineContract, directory: Path) -> StateMachine:
        return machine(directory if durable else None)

    name = f"Suite{machine.__name__}{'Durable' if durable else ''}"
    return type(name, (TestMemory,), {"make_machine": make_machine, "__module__": __name__})


SuiteBySet = _suite(BySet, False)
SuiteBySecond = _suite(BySecond, False)
SuiteByDay = _suite(ByDay, False)
SuiteByHost = _suite(ByHost, False)
SuiteByChance = _suite(ByChance, False)
SuiteByClock = _suite(ByClock, False)
SuiteInPlace = _suite(InPlace, False)
SuiteInPlaceDurable = _suite(InPlace, True)
SuiteUnfrozenSnapshot = _suite(UnfrozenSnapshot, False)
SuiteSharing = _suite(Sharing, False)
SuiteRewriting = _suite(Rewriting, False)
SuiteIgnoresDiscardDurable = _suite(IgnoresDiscard, True)
SuiteNoPositionDurable = _suite(NoPosition, True)
SuiteIndexOnlyDurable = _suite(IndexOnly, True)


class SuiteForgetful(TestMethodMachine):
    __test__ = False

    def make_machine(self, directory: Path) -> StateMachine:
        return Forgetful()

    def queries(self) -> list[Any]:
        return [Forgetful.encode("last")]
