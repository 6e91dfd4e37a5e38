"""State machines whose commands and queries are their own methods."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, ClassVar, Self, cast

import attrs

from consensus.machines.adapter import adapter_of
from consensus.machines.calls.encoding import Call
from consensus.machines.calls.signatures import Method, MethodTable
from consensus.machines.commands.versions import PREFIX, migrations_of
from consensus.machines.decorators import command
from consensus.machines.labels import check_label
from consensus.machines.overrides import resolve_overrides
from consensus.machines.running import RUNNING, RunningCommand, running_command
from consensus.machines.state.attributes import get_state, isolate_class_attributes
from consensus.statemachine import Hashes, StateMachine, StateSnapshot, Step, Steps
from consensus.types import Entry, Position

if TYPE_CHECKING:
    from consensus.machines.method_adapter import MethodAdapter


class _RunningEntry:
    """``self.entry``, unless the machine has an attribute of that name."""

    def __get__(self, machine: object, owner: type | None = None) -> Entry:
        running = RUNNING.get()
        if machine is None or not isinstance(running, RunningCommand):
            raise AttributeError("the attribute 'entry' exists only while a command runs")
        return running.entry


def _new_adapter(machine: Any, create: Callable[[], Any]) -> MethodAdapter:
    from consensus.machines.method_adapter import MethodAdapter  # a client needs only the class

    return MethodAdapter(machine, create)


def _adapter(machine: MethodMachine) -> MethodAdapter:
    return cast("MethodAdapter", adapter_of(machine))


def _are_exceptions(classes: object) -> bool:
    return isinstance(classes, tuple) and all(
        isinstance(each, type) and issubclass(each, Exception) for each in classes
    )


def _activation(version: int) -> Any:
    def activate(self: MethodMachine, code: str) -> int:
        """Activate a version. Members call this themselves."""
        adapter, index = _adapter(self), running_command("an activation").entry.index
        return adapter.versions.activate(self, version, code, index, adapter.storage.reset)

    activate.__name__ = f"{PREFIX}{version}"
    return command(atomic=True)(activate)


class MethodMachine(StateMachine, adapter=_new_adapter):
    """A state machine whose state is its attributes, and whose commands and queries are methods.

    ::

        class Counter(MethodMachine):
            def __init__(self) -> None:
                self.value = 0

            @command
            def add(self, amount: int) -> int:
                self.value += amount
                return self.value

            @query
            def read(self) -> int:
                return self.value

    All members run the same commands and must arrive at the same state, so commands take time and
    random numbers from ``consensus.context``.

    An exception in a command reaches its caller. What the command had changed before remains,
    equally on all members. Two class arguments change this, as in
    ``class Ledger(MethodMachine, atomic=True)``: ``atomic`` undoes the changes, and
    ``halt_on_error`` halts the members at every exception except ``Refused``.

    ``uncertain_errors`` lists the exceptions of libraries that one member may get alone, such as
    those of a database. The members vote about them.

    ``label`` names the program, usually with a ``source_label``. A member runs commands
    only while its group has that label, and ``raftyard switch`` changes the group's label. So two
    programs with different labels never apply the same command. In a program with several machines,
    one machine declares the label.

    With ``auto_switch=True``, a rolling restart deploys a program with a new label. A restarted
    member checks the program and tries its migrations on a copy of the data, while the other
    members serve with the former program. When a majority of the voters has passed, the group
    switches by itself. Restart the next member only when ``health().ready`` is true. A rolling
    restart with an earlier program that has ``auto_switch`` is a rollback. One machine declares the
    argument for the whole program, which needs a label. New in 0.8.

    A program that converts the stored state declares a higher ``version``; see ``migration``. A
    switch activates that version. Without a new label, the group activates the version when all
    members have it, or with ``auto_activate=False`` on an operator's command; see
    ``context.version``. ``oldest_version`` is the oldest version whose commands and state the class
    can still handle.

    Commands, queries and attributes can have any name that does not begin with ``_raftyard``. Only
    an undecorated method with the name and parameters of a ``MethodMachine`` method, such as
    ``close(self)``, overrides it. Overrides are looked up when the class is defined. A method that
    a class decorator or a mock adds later applies to the instances that are created from then on.

    ``class Shop(Base, MethodMachine)`` raises ``TypeError: multiple bases have instance lay-out
    conflict`` if ``Base`` has slots, because ``MethodMachine`` has slots too. Derive ``Base`` from
    ``MethodMachine``, or declare it without slots: ``@attrs.define(slots=False)``.
    """

    __slots__ = ("_raftyard_adapter",)

    _raftyard_methods: ClassVar[MethodTable] = MethodTable(object)
    _raftyard_json_only = False  # whether arguments are limited to the types of JSON

    #: The log entry of the running command, like ``context.entry()``.
    entry = _RunningEntry()

    def __new__(cls, /, *args: Any, **options: Any) -> Self:
        """Create an instance and its adapter."""
        machine = super().__new__(cls)
        adapter = cls._raftyard_options.adapter(machine, functools.partial(cls, *args, **options))
        object.__setattr__(machine, "_raftyard_adapter", adapter)
        isolate_class_attributes(machine)
        return machine

    def __init_subclass__(
        cls,
        *,
        halt_on_error: bool | None = None,
        uncertain_errors: tuple[type[Exception], ...] | None = None,
        atomic: bool | None = None,
        version: int | None = None,
        oldest_version: int | None = None,
        auto_activate: bool | None = None,
        label: str | None = None,
        auto_switch: bool | None = None,
        **options: Any,
    ) -> None:
        super().__init_subclass__(**options)
        if uncertain_errors is not None and not _are_exceptions(uncertain_errors):
            raise TypeError("uncertain_errors must be a tuple of exception classes")
        if label is not None:
            check_label(label)
        if not isinstance(auto_switch, bool | None):
            raise TypeError(f"auto_switch must be True or False, not {auto_switch!r}")
        arguments: dict[str, Any] = {
            "halt_on_error": halt_on_error,
            "uncertain_errors": uncertain_errors,
            "atomic": atomic,
            "version": version,
            "oldest_version": oldest_version,
            "auto_activate": auto_activate,
            "label": label,
            "auto_switch": auto_switch,
        }
        given = {name: value for name, value in arguments.items() if value is not None}
        cls._raftyard_options = attrs.evolve(cls._raftyard_options, **given)
        migrations_of(cls)  # raises for wrong declarations
        for number in range(2, cls._raftyard_options.version + 1):
            setattr(cls, f"{PREFIX}{number}", _activation(number))
        cls._raftyard_methods = MethodTable(cls, json_only=cls._raftyard_json_only)
        resolve_overrides(cls)

    @classmethod
    def encode(cls, method: str, /, **arguments: Any) -> bytes:
        """Return a call as bytes for ``Node.propose`` or ``Node.query``.

        If JSON can encode the arguments, they arrive as JSON: tuples as lists, keys as text.

        Example::

            await node.propose(Counter.encode("add", amount=5))

        Raises:
            TypeError: there is no such method, the arguments do not match it, or one has an
                unsupported type.
        """
        return cls._raftyard_methods.encode(method, arguments)

    @classmethod
    def kind(cls, method: str) -> str | None:
        """Return "command" or "query", or None if the machine has no such method."""
        found = cls._raftyard_methods.get(method)
        return found.mark.kind if found else None

    def prepare_command(self, command: bytes) -> bytes:
        """Check a call and return it with the names that all releases of the machine know.

        If a subclass has its own ``apply``, other commands are returned as they are.

        Raises:
            InvalidCommand: the command is not a call, or does not match a command of this class.
        """
        return _adapter(self).commands.prepare(command)

    def apply(self, entry: Entry) -> Any:
        """Run the command in ``entry``.

        Raises:
            UnknownCall: this class does not know the call, but other members have applied it.
        """
        return _adapter(self).commands.apply(entry)

    def apply_batch(self, entries: Sequence[Entry]) -> list[Any]:
        """Apply entries in order; a subclass's ``apply`` may call commands itself."""
        return _adapter(self).commands.apply_batch(entries)

    def apply_steps(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        """Apply entries in order, for a few milliseconds in each step."""
        return _adapter(self).commands.apply_steps(entries)

    def query(self, request: bytes) -> Any:
        """Run the query in ``request``; the result of any other request is a refusal."""
        return _adapter(self).queries.answer(request)

    def dump_state(self) -> Any:
        """Return the state. Override it and ``load_state`` to convert or omit attributes."""
        return get_state(self)

    def load_state(self, state: Any) -> None:
        """Replace the state with what ``dump_state`` returned, perhaps in an earlier release."""
        _adapter(self).state.set_attributes(state)

    def snapshot(self) -> StateSnapshot:
        """Return the state as JSON.

        Dictionaries keep their order, because all members must iterate over them in the same way.

        A large state is frozen later, in steps, or at once when the next command is applied.

        Raises:
            TypeError: the state has an unsupported type. For a large state ``chunks`` raises
                ``SnapshotFailed`` instead.
        """
        return _adapter(self).state.snapshot()

    def restore(self, data: bytes) -> None:
        """Load a snapshot of this machine, or of a node that has no other."""
        _adapter(self).state.restore(data)

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        """Load a snapshot in steps; the state changes in the last one."""
        return _adapter(self).state.restore_steps(chunks, position)

    def state_hash(self) -> bytes:
        """Return a hash of the snapshot, in which an object in several places counts as copies."""
        return _adapter(self).state.state_hash()

    def hash_steps(self) -> Steps[Hashes]:
        """Return a hash of each attribute."""
        return _adapter(self).state.hash_steps()

    def _raftyard_was_refused(self, method: Method, call: Call) -> bool:
        """Return whether release 0.1.0, which logged calls without a check, refused this one."""
        return False
