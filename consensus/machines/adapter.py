"""The adapter: the only object through which the framework calls a user's machine.

The framework's own attributes and methods are the adapter's, so they reserve no names in the
user's class. For each method of the interface, the adapter calls the class's override if there is
one, and otherwise does the work itself.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import operator
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple, cast

from consensus.errors import SnapshotFailed
from consensus.machines.signatures import MARK
from consensus.statemachine import (
    Hashes,
    MachineIdentity,
    NodeContext,
    StateMachine,
    StateSnapshot,
    Step,
    Steps,
    read_chunks,
    releasing,
    run_steps,
)
from consensus.types import Entry, Position

ReplaceState = Callable[[], object]

_INTERFACE_MODULES: Final = (
    "consensus.statemachine",
    "consensus.machines.method_machine",
    "consensus.machines.durable",
)


class Overrides(NamedTuple):
    """The methods of the interface that a machine's class implements itself; the rest are None."""

    open_storage: Callable[[Path], None] | None = None
    prepare_command: Callable[[bytes], bytes] | None = None
    apply: Callable[[Entry], Any] | None = None
    apply_batch: Callable[[Sequence[Entry]], list[Any]] | None = None
    apply_steps: Callable[[Sequence[Entry]], Steps[list[Any]]] | None = None
    query: Callable[[Any], Any] | None = None
    dump_state: Callable[[], Any] | None = None
    load_state: Callable[[Any], None] | None = None
    snapshot: Callable[[], StateSnapshot] | None = None
    restore: Callable[[bytes], None] | None = None
    restore_steps: Callable[[Iterable[bytes], Position], Iterator[Step]] | None = None
    position: Callable[[], Position] | None = None
    discard: Callable[[], None] | None = None
    state_hash: Callable[[], bytes] | None = None
    hash_steps: Callable[[], Steps[Hashes]] | None = None
    close: Callable[[], None] | None = None


def resolve_overrides(kind: Any) -> Mapping[str, type]:
    """Return the class that implements each overridden method of the interface.

    The table is built when a method machine's class is defined. It is built again for a new
    instance if a class decorator or a test has added or replaced such a method since then.
    """
    interface = _interface_methods(next(filter(_is_interface, kind.__mro__)))
    members = [each for base in kind.__mro__ for each in map(vars(base).get, interface)]
    known, owners = vars(kind).get("_raftyard_overrides", ((), {}))
    if len(known) != len(members) or not all(map(operator.is_, known, members)):
        owners = {name: owner for name in interface if (owner := _find_owner(kind, name))}
        kind._raftyard_overrides = members, owners
    return cast(Mapping[str, type], owners)


def _is_interface(kind: type) -> bool:
    return kind.__module__ in _INTERFACE_MODULES


@functools.cache
def _interface_methods(interface: type) -> list[str]:
    functions = inspect.getmembers(interface, inspect.isfunction)
    return [name for name, _ in functions if not name.startswith("_")]


def _find_owner(kind: type, name: str) -> type | None:
    """Commands, queries, attributes and methods with other parameters only share the name."""
    owners = [base for base in kind.__mro__ if name in vars(base)]
    interface = next(filter(_is_interface, owners))
    for owner in owners[: owners.index(interface)]:
        function = getattr(owner, name, None)
        if inspect.isroutine(function) and not hasattr(function, MARK):
            count = len(inspect.signature(getattr(interface, name)).parameters)
            is_bound = isinstance(vars(owner)[name], staticmethod | classmethod)
            with contextlib.suppress(TypeError, ValueError):
                inspect.signature(function).bind(*range(count - is_bound))
                return owner
    return None


def _bind(machine: Any, owner: type, name: str) -> Callable[..., Any]:
    """Return an override as a function that also follows a mock in its class."""
    members, kind, found = vars(owner), type(machine), vars(owner)[name]
    return lambda *args: members.get(name, found).__get__(machine, kind)(*args)


def adapter_of(machine: StateMachine) -> Adapter:
    """Return the adapter of a machine. Its class is the class argument ``adapter``."""
    adapter: Adapter | None = getattr(machine, "_raftyard_adapter", None)
    if adapter is None:
        kind: type[Adapter] = machine._raftyard_options.adapter or Adapter
        return kind(machine)
    return adapter if adapter.machine is machine else adapter.for_copy(machine)


class Adapter(StateMachine):
    """The adapter of a ``StateMachine`` whose commands are bytes."""

    def __init__(self, machine: Any) -> None:
        self.machine = machine
        self._plain: StateMachine = machine
        self.owners = resolve_overrides(type(machine))
        self.own = Overrides(**self.bind_overrides(Overrides._fields))
        self.context: NodeContext | None = None
        """Set by the node to which the machine belongs."""
        self.is_running = False
        """Whether that node has started and not ended."""
        self.initial_values: dict[str, str] | None = None
        """Noted by the first node. Later ones, as in a rebuild, get a machine that was used."""
        self.description: Mapping[str, Any] | None = None
        """What snapshots say about the machine's class. Set by its node."""
        self._initial_state: list[bytes] | None = None

    def bind_overrides(self, names: Iterable[str]) -> dict[str, Any]:
        """Return the machine's overrides among the methods ``names``."""
        return {k: _bind(self.machine, self.owners[k], k) for k in names if k in self.owners}

    def for_copy(self, machine: Any) -> Adapter:
        """Return the adapter for a shallow copy of this machine."""
        return type(self)(machine)

    @property
    def is_durable(self) -> bool:
        """Whether the machine keeps its state on disk."""
        return bool(self.own.position or self.machine._raftyard_is_durable())

    @property
    def default_name(self) -> str:
        """The oldest name of the machine's class."""
        identity = self.identity()
        return next(iter(identity.former_names), identity.name)

    def identity(self) -> MachineIdentity:
        """Return what a data directory records about the machine."""
        identity: MachineIdentity = self.machine._raftyard_identity()
        return identity

    def attach(self, context: NodeContext) -> None:
        """Called by the node to which the machine belongs from now on."""
        self.context = context
        self.machine._raftyard_attach(context)

    def due_commands(self, now_ms: int) -> list[bytes]:
        """Return the commands that the leader proposes because their time has come."""
        return list(self.machine._raftyard_due_commands(now_ms))

    def next_due_ms(self) -> int | None:
        """Return the timestamp from which ``due_commands`` returns a command, or None."""
        return self._plain._raftyard_next_due_ms()

    @property
    def has_expiries(self) -> bool:
        """Whether the machine's class can have ``due_commands``."""
        return type(self._plain)._raftyard_next_due_ms is not StateMachine._raftyard_next_due_ms

    def postpone(self, by_ms: int) -> None:
        """Move the machine's expiries, because ``Entry.clock_ms`` has jumped."""
        self._plain._raftyard_postpone(by_ms)

    def check_state(self) -> None:
        """Raise ``TypeError`` if the beginning of a snapshot cannot be written."""
        if self.is_durable:
            return
        with releasing(self.trial_snapshot()) as snapshot:
            try:
                next(snapshot.chunks(), None)
            except SnapshotFailed as error:
                raise TypeError(str(error)) from None

    def remember_initial_state(self) -> None:
        """Let ``reset`` return a machine in memory to its current state."""
        if self._initial_state is None and not self.is_durable:
            with contextlib.suppress(Exception):  # ``check_state`` reports it
                self._initial_state = read_chunks(self.trial_snapshot())

    def reset(self) -> None:
        """Return to the state of ``remember_initial_state``."""
        if self._initial_state is not None:
            run_steps(self.restore_steps(self._initial_state, Position()))

    def trial_snapshot(self) -> StateSnapshot:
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

    # -- StateMachine, which ``MethodAdapter`` implements itself -------------------------------

    def open_storage(self, directory: Path) -> None:
        self._plain.open_storage(directory)

    def position(self) -> Position:
        return self._plain.position()

    def discard(self) -> None:
        self._plain.discard()
        self.reset()

    def close(self) -> None:
        self._plain.close()

    def prepare_command(self, command: bytes) -> bytes:
        return self._plain.prepare_command(command)

    def apply(self, entry: Entry) -> Any:
        return self.apply_batch([entry])[0]

    def apply_batch(self, entries: Sequence[Entry]) -> list[Any]:
        return self._plain.apply_batch(entries)

    def apply_steps(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        return self._plain.apply_steps(entries)

    def query(self, request: Any) -> Any:
        return self._plain.query(request)

    def snapshot(self) -> StateSnapshot:
        return self._plain.snapshot()

    def restore(self, data: bytes) -> None:
        self._plain.restore(data)

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        yield from self._plain.restore_steps(chunks, position)

    def state_hash(self) -> bytes:
        return self._plain.state_hash()

    def hash_steps(self) -> Steps[Hashes]:
        return self._plain.hash_steps()
