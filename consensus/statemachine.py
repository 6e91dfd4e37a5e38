"""The interface between the node and a state machine.

Only the node calls a machine, from the event loop, one method at a time.

All members apply the same entries and must arrive at the same state (Raft paper, section 5.3). So
``apply`` may depend on the state and the entry only: not on a clock, random numbers, the
environment or the order of a set.
"""

from __future__ import annotations

import abc
import hashlib
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, wait
from typing import Any, ClassVar, Final, TypeVar

import attrs

from consensus.types import Entry, Position

SNAPSHOT_CHUNK_BYTES_MAX: Final = 256 * 1024
"""Largest chunk of a snapshot, so that writing or sending one does not block the event loop."""

T = TypeVar("T")

Step = Future[Any] | None
"""What work in steps yields. After a future, the next step runs when that future is done."""
Steps = Generator[Step, None, T]


def run_steps(steps: Iterable[Step]) -> Any:
    """Run all steps now, blocking for their futures; return the result of a generator."""
    iterator = iter(steps)
    try:
        while True:
            if (step := next(iterator)) is not None:
                wait([step])
    except StopIteration as end:
        return end.value


class StateSnapshot(abc.ABC):
    """A frozen copy of a machine's state. It is written while later entries are applied."""

    @abc.abstractmethod
    def chunks(self) -> Iterator[bytes]:
        """Yield the state in chunks of at most ``SNAPSHOT_CHUNK_BYTES_MAX`` bytes.

        Each chunk must take well under 10 ms; the node runs other work in between. May be called
        again and must then yield the same bytes, to resume an interrupted transfer.
        """

    def freeze_steps(self) -> Iterator[Step]:
        """Finish the frozen copy in steps of at most a few milliseconds.

        The node applies no command before the last step. A snapshot that contains another one must
        return the steps of that.
        """
        return iter(())

    def release(self) -> None:
        """Free the copy. Called exactly once, also after an error."""


@attrs.frozen(slots=True)
class BytesSnapshot(StateSnapshot):
    """A snapshot that is one ``bytes`` object, for machines with a small state.

    Args:
        data: the state as ``StateMachine.restore`` receives it.
    """

    data: bytes

    def chunks(self) -> Iterator[bytes]:
        """Yield ``data`` in chunks."""
        for start in range(0, len(self.data), SNAPSHOT_CHUNK_BYTES_MAX):
            yield self.data[start : start + SNAPSHOT_CHUNK_BYTES_MAX]


@attrs.frozen(slots=True)
class MachineIdentity:
    """What a data directory records about the machine to which its data belong.

    Args:
        name: name of the machine's class.
        former_names: names of the class in earlier releases.
        commands: the arguments of each command, by the command's name.
    """

    name: str
    former_names: tuple[str, ...] = ()
    commands: Mapping[str, Sequence[str]] = attrs.field(factory=dict)


@attrs.frozen(slots=True)
class NodeContext:
    """What a node tells its machine before the first command.

    Args:
        recorded_commands: commands of earlier releases of the machine that used this data
            directory, with their arguments.
        skipped_calls: names of logged calls that are skipped if the machine does not know them.
        supports_tags: ``Engine.supports_tagged_values``.
    """

    recorded_commands: Mapping[str, Sequence[str]] = attrs.field(factory=dict)
    skipped_calls: frozenset[str] = frozenset()
    supports_tags: Callable[[], bool] = lambda: True


class StateMachine(abc.ABC):
    """A deterministic state machine that a group of nodes replicates.

    A machine in memory implements ``apply``, ``query``, ``snapshot`` and ``restore``::

        class Counter(StateMachine):
            value = 0

            def apply(self, entry: Entry) -> int:
                self.value += int(entry.command)
                return self.value

            def query(self, request: object) -> int:
                return self.value

            def snapshot(self) -> StateSnapshot:
                return BytesSnapshot(b"%d" % self.value)

            def restore(self, data: bytes) -> None:
                self.value = int(data)

    ``MethodMachine`` does this for classes whose methods are the commands. A durable machine, which
    keeps its state on disk, also overrides ``position``, ``apply_batch``, ``restore_steps`` and
    ``discard``.

    The data directory of a machine in memory can only be opened by a machine of the same name. A
    renamed class declares its former name, or all former names, the oldest first:
    ``class Tally(StateMachine, renamed_from="Counter")``.
    """

    _raftyard_former_names: ClassVar[tuple[str, ...]] = ()

    def __init_subclass__(cls, *, renamed_from: str | Sequence[str] = (), **options: Any) -> None:
        super().__init_subclass__(**options)
        cls._raftyard_former_names = names_of(renamed_from)

    def prepare_command(self, command: bytes) -> bytes:
        """Check a command before it is logged, and return the bytes to log.

        Called on the member that proposes. The check must not depend on the state, which may change
        before the command is applied.

        Raises:
            InvalidCommand: the machine cannot apply the command.
        """
        return command

    @abc.abstractmethod
    def apply(self, entry: Entry) -> Any:
        """Apply one committed entry and return its result.

        The result is any object; the caller of ``Node.propose`` receives it. Errors of the
        application are results, too. An exception halts the node: it applies no later entry.
        """

    def apply_batch(self, entries: Sequence[Entry]) -> list[Any]:
        """Apply entries in order and return one result for each.

        Override it to group disk writes. If it raises, the state on disk must be that after some
        entry of this or an earlier batch.
        """
        return [self.apply(entry) for entry in entries]

    def apply_steps(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        """Do the work of ``apply_batch`` in steps; the node runs other work in between.

        Override it if one entry can take so long that heartbeats would be late. Between two steps
        the node may call ``query`` and ``position``, which must not show a part of an entry. It
        closes the generator before it restores or closes the machine.

        For work in another thread, yield its ``concurrent.futures.Future``.
        """
        yield from ()
        return self.apply_batch(entries)

    @abc.abstractmethod
    def query(self, request: Any) -> Any:
        """Answer a read-only request from the current state."""

    @abc.abstractmethod
    def snapshot(self) -> StateSnapshot:
        """Return a frozen copy of the state. It must be fast: the copy is written later."""

    @abc.abstractmethod
    def restore(self, data: bytes) -> None:
        """Replace the state with that of a snapshot."""

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        """Replace the state with that of a snapshot, in steps; the node runs other work in between.

        A durable machine must switch to the new state and ``position`` atomically: a crash leaves
        either the old state or the new one.

        Args:
            chunks: the snapshot, as ``StateSnapshot.chunks`` returned it.
            position: that of the last entry in the snapshot.
        """
        data = b"".join(chunks)
        yield
        self.restore(data)

    def position(self) -> Position:
        """Return the position of the state on disk; index 0 for a machine in memory.

        The log keeps all entries after it.
        """
        return Position()

    def discard(self) -> None:
        """Delete the state on disk, because it belongs to another log."""

    def state_hash(self) -> bytes:
        """Return a hash that is equal on all members at the same applied index."""
        snapshot = self.snapshot()
        digest = hashlib.sha256()
        try:
            for chunk in snapshot.chunks():
                digest.update(chunk)
        finally:
            snapshot.release()
        return digest.digest()

    def close(self) -> None:
        """Release resources such as files. The node calls it last."""

    # -- for nodes and for machines that wrap another one; the prefix keeps the names free ---------

    def _raftyard_identity(self) -> MachineIdentity | None:
        """Return what the data directory records; None for a durable machine."""
        if type(self).position is not StateMachine.position:
            return None
        return MachineIdentity(type(self).__name__, self._raftyard_former_names)

    def _raftyard_attach(self, context: NodeContext) -> None:
        """Called once by the node to which the machine belongs from now on."""

    def _raftyard_prepare_restore(
        self, chunks: Iterable[bytes], position: Position
    ) -> Generator[None, None, Callable[[], object]]:
        """Read a snapshot in steps; return the function that replaces the state with it."""
        kept = []
        for chunk in chunks:
            kept.append(chunk)
            yield
        return lambda: list(self.restore_steps(kept, position))

    def _raftyard_due_commands(self, now_ms: int) -> list[bytes]:
        """Return the commands that the leader proposes because their time has come."""
        return []


def names_of(names: str | Sequence[str]) -> tuple[str, ...]:
    """Return one name or several as a tuple."""
    return (names,) if isinstance(names, str) else tuple(names)
