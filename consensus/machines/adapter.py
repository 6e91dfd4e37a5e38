"""The adapter: the only object through which the framework calls a user's machine.

The framework's own attributes and methods are the adapter's, so they reserve no names in the
user's class.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from consensus.errors import SnapshotFailed
from consensus.statemachine import (
    Hashes,
    MachineIdentity,
    NodeContext,
    StateMachine,
    StateSnapshot,
    Step,
    Steps,
    run_steps,
)
from consensus.types import Entry, Position

ReplaceState = Callable[[], object]


def adapter_of(machine: StateMachine) -> Adapter:
    """Return the adapter of a machine. Its class is the class argument ``adapter``."""
    adapter: Adapter | None = getattr(machine, "_raftyard_adapter", None)
    if adapter is None:
        kind: type[Adapter] = machine._raftyard_options.adapter or Adapter
        return kind(machine)
    return adapter if adapter.machine is machine else adapter.for_copy(machine)


class Adapter(StateMachine):
    """Passes the calls of the ``StateMachine`` interface on to ``machine``."""

    def __init__(self, machine: Any) -> None:
        self.machine = machine
        self.context: NodeContext | None = None
        """Set by the node to which the machine belongs."""
        self.is_running = False
        """Whether that node has started and not ended."""
        self.needs_log = False
        """Whether the log has data that a snapshot would lack."""
        self._initial_state: list[bytes] | None = None

    def for_copy(self, machine: Any) -> Adapter:
        """Return the adapter for a shallow copy of this machine."""
        return type(self)(machine)

    def hook(self, name: str) -> Any:
        """Return the machine's implementation of a method of the interface."""
        return getattr(self.machine, name)

    def overrides(self, *names: str) -> bool:
        """Return whether the machine's class has its own implementation of one of the methods."""
        kind = type(self.machine)
        return any(getattr(kind, name) is not getattr(StateMachine, name) for name in names)

    @property
    def is_durable(self) -> bool:
        """Whether the machine keeps its state on disk."""
        return self.overrides("position")

    @property
    def default_name(self) -> str:
        """The oldest name of the machine's class."""
        identity = self.identity()
        return next(iter(identity.former_names), identity.name)

    def identity(self) -> MachineIdentity:
        """Return what a data directory records about the machine."""
        kind = type(self.machine)
        return MachineIdentity(kind.__name__, kind._raftyard_options.former_names)

    def attach(self, context: NodeContext) -> None:
        """Called by the node to which the machine belongs from now on."""
        self.context = context

    def due_commands(self, now_ms: int) -> list[bytes]:
        """Return the commands that the leader proposes because their time has come."""
        return []

    def setup_commands(self) -> list[bytes]:
        """See ``DurableMethodMachine.setup_commands``."""
        return []

    def environment(self) -> str:
        """See ``DurableMethodMachine.environment``."""
        return ""

    def problems(self) -> list[str]:
        """See ``DurableMethodMachine.problems``."""
        return []

    def check_state(self) -> None:
        """Raise ``TypeError`` if the beginning of a snapshot cannot be written."""
        if self.is_durable:
            return
        snapshot = self._trial_snapshot()
        try:
            next(snapshot.chunks(), None)
        except SnapshotFailed as error:
            raise TypeError(str(error)) from None
        finally:
            snapshot.release()

    def remember_initial_state(self) -> None:
        """Let ``reset`` return a machine in memory to its current state."""
        if self._initial_state is None and not self.is_durable:
            with contextlib.suppress(Exception):  # ``check_state`` reports it
                snapshot = self._trial_snapshot()
                try:
                    run_steps(snapshot.freeze_steps())
                    self._initial_state = list(snapshot.chunks())
                finally:
                    snapshot.release()

    def reset(self) -> None:
        """Return to the state of ``remember_initial_state``."""
        if self._initial_state is not None:
            run_steps(self.restore_steps(self._initial_state, Position()))

    def _trial_snapshot(self) -> StateSnapshot:
        """Return a snapshot that no other member has to read."""
        return self.snapshot()

    def prepare_restore(self, chunks: Iterable[bytes], position: Position) -> Steps[ReplaceState]:
        """Read a snapshot in steps; return the function that replaces the state with it."""
        if self.is_durable:  # the snapshot may not fit into memory
            yield from self.restore_steps(chunks, position)
            return lambda: None
        kept = []
        for chunk in chunks:
            kept.append(chunk)
            yield None
        return lambda: run_steps(self.restore_steps(kept, position))

    def replay(self, entries: Sequence[Entry]) -> list[Any] | None:
        """Return the results of entries that a durable machine applied before its restart."""
        return None

    def sync_steps(self) -> Iterator[Step]:
        """Ask a durable machine to bring ``position`` up to date."""
        return iter(())

    def checkpointed(self, index: int) -> None:
        """Tell a durable machine that no entry up to ``index`` is replayed any more."""

    # -- StateMachine --------------------------------------------------------------------------

    def open_storage(self, directory: Path) -> None:
        self.hook("open_storage")(directory)

    def prepare_command(self, command: bytes) -> bytes:
        prepared: bytes = self.hook("prepare_command")(command)
        return prepared

    def apply(self, entry: Entry) -> Any:
        return self.apply_batch([entry])[0]

    def apply_batch(self, entries: Sequence[Entry]) -> list[Any]:
        results: list[Any] = self.hook("apply_batch")(entries)
        return results

    def apply_steps(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        steps: Steps[list[Any]] = self.hook("apply_steps")(entries)
        return steps

    def query(self, request: Any) -> Any:
        return self.hook("query")(request)

    def snapshot(self) -> StateSnapshot:
        snapshot: StateSnapshot = self.hook("snapshot")()
        return snapshot

    def restore(self, data: bytes) -> None:
        self.hook("restore")(data)

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        yield from self.hook("restore_steps")(chunks, position)

    def position(self) -> Position:
        position: Position = self.hook("position")()
        return position

    def discard(self) -> None:
        self.hook("discard")()
        self.reset()

    def state_hash(self) -> bytes:
        digest: bytes = self.hook("state_hash")()
        return digest

    def hash_steps(self) -> Steps[Hashes]:
        steps: Steps[Hashes] = self.hook("hash_steps")()
        return steps

    def close(self) -> None:
        self.hook("close")()
