"""State machines whose commands and queries are their own methods.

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

Rules for commands:

- All members run the same commands and must arrive at the same state. A command reads the time from
  ``self.entry.clock_ms``, never from a clock, and draws no random numbers.
- The member that proposes a command checks it against the method's signature and its plain
  annotations (``int``, ``list[str]``, ``int | None``) before it is logged. A logged call that the
  class does not know halts the member, because its state would differ from what the log says.
- The state is the instance's ``__dict__``. State, arguments and results consist of built-in types,
  dates, dataclasses and enumerations (see ``consensus.machines.values``). ``dump_state`` and
  ``load_state`` can be overridden for other states.
- Attributes that are missing in a snapshot of an earlier release have the values of a new machine.
"""

from __future__ import annotations

import functools
import inspect
import traceback
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from threading import get_ident
from typing import Any, ClassVar, Concatenate, Self, overload

from consensus.errors import InvalidCommand
from consensus.errors import Refused as Refused
from consensus.machines.calls import Call, decode_call
from consensus.machines.calls import encode_call as encode_call
from consensus.machines.decorator_types import Decorator, P, R, ReplicatedMethod
from consensus.machines.json_reader import TAGGED_TRAILER, read_steps
from consensus.machines.json_snapshot import JsonSnapshot
from consensus.machines.results import (
    copy_result,
    depends_on_member,
    encoded_result,
    failure_result,
    refusal_result,
)
from consensus.machines.signatures import MARK, MethodMark, MethodTable
from consensus.machines.unknown_calls import refuse_logged_call
from consensus.runtime.logs import get_logger
from consensus.statemachine import (
    BytesSnapshot,
    MachineIdentity,
    NodeContext,
    StateMachine,
    StateSnapshot,
    names_of,
)
from consensus.types import Entry, Position

log = get_logger(__name__)

Function = Callable[..., Any]
Names = str | Sequence[str]
Renames = Mapping[str, str]

_NO_THREAD = 0


@overload
def command(function: Callable[Concatenate[Any, P], R], /) -> ReplicatedMethod[P, R]: ...
@overload
def command(*, renamed_from: Names = (), renamed_arguments: Renames | None = None) -> Decorator: ...
def command(
    function: Function | None = None,
    /,
    *,
    renamed_from: Names = (),
    renamed_arguments: Renames | None = None,
) -> Any:
    """Mark a method as a command: it may change the state and is replicated.

    Example::

        @command(renamed_from="add", renamed_arguments={"amount": "by"})
        def increase(self, by: int) -> int: ...

    Args:
        renamed_from: the name of the method in earlier releases of the machine, or all such names,
            the oldest first. Calls are logged with the oldest name.
        renamed_arguments: former names of arguments with the current ones.
    """
    return _decorate("command", function, renamed_from, renamed_arguments)


@overload
def query(function: Callable[Concatenate[Any, P], R], /) -> ReplicatedMethod[P, R]: ...
@overload
def query(*, renamed_from: Names = (), renamed_arguments: Renames | None = None) -> Decorator: ...
def query(
    function: Function | None = None,
    /,
    *,
    renamed_from: Names = (),
    renamed_arguments: Renames | None = None,
) -> Any:
    """Mark a method as a query: it only reads the state and is answered by one member.

    Args:
        renamed_from, renamed_arguments: see ``command``.
    """
    return _decorate("query", function, renamed_from, renamed_arguments)


def _decorate(
    kind: str,
    function: Function | None,
    renamed_from: Names,
    renamed_arguments: Renames | None,
) -> Any:
    """Return the decorated method, or the decorator if ``function`` is None."""
    mark = MethodMark(kind, names_of(renamed_from), dict(renamed_arguments or {}))

    def decorate(function: Function) -> Function:
        @functools.wraps(function)
        def method(self: Any, /, *args: Any, **options: Any) -> Any:
            applying = getattr(self, "_raftyard_applying", None)  # None in other classes
            if applying is not None and applying != get_ident():
                if kind == "command":
                    _check_direct_call(self, function)
                elif self._raftyard_context is not None:
                    return _query_copy(self, functools.partial(function, self, *args, **options))
            return function(self, *args, **options)

        setattr(method, MARK, mark)
        return method

    return decorate if function is None else decorate(function)


class MethodMachine(StateMachine):
    """A state machine whose commands and queries are its methods; see the module's example.

    An exception in a command is returned to its caller as ``CommandFailed``. What the command had
    changed before remains, equally on all members. A class with ``halt_on_error=True`` halts the
    members instead: ``class Ledger(MethodMachine, halt_on_error=True)``.
    """

    # Slots, because the instance's __dict__ is the replicated state.
    __slots__ = (
        "_raftyard_applying",
        "_raftyard_context",
        "_raftyard_new",
        "_raftyard_querying",
        "_raftyard_unfrozen",
    )
    _raftyard_new: Callable[[], MethodMachine]
    """Creates a machine with the arguments of this one."""
    _raftyard_context: NodeContext | None
    """Set by the node to which the machine belongs."""
    _raftyard_applying: int
    """The thread that applies a command or restores a snapshot."""
    _raftyard_querying: int
    """The thread that runs a query."""
    _raftyard_unfrozen: list[JsonSnapshot]
    """Snapshots that still refer to the current state."""

    _methods: ClassVar[MethodTable] = MethodTable(object)
    _raftyard_halts: ClassVar[bool] = False
    _raftyard_checks: ClassVar[bool] = True
    """Whether only calls are logged. A subclass with its own ``apply`` may have other commands."""
    _raftyard_json_only: ClassVar[bool] = False
    """Whether arguments are limited to the types of JSON."""

    #: The log entry of the running command.
    entry: Entry

    def __new__(cls, *args: Any, **options: Any) -> Self:
        """Create an instance and remember its arguments."""
        machine = super().__new__(cls)
        machine._raftyard_new = functools.partial(cls, *args, **options)
        machine._raftyard_context = None
        machine._raftyard_applying = machine._raftyard_querying = _NO_THREAD
        machine._raftyard_unfrozen = []
        return machine

    def __init_subclass__(cls, *, halt_on_error: bool | None = None, **options: Any) -> None:
        super().__init_subclass__(**options)
        cls._methods = MethodTable(cls, json_only=cls._raftyard_json_only)
        if "apply" in vars(cls) and "_raftyard_checks" not in vars(cls):
            cls._raftyard_checks = False
        if halt_on_error is not None:
            cls._raftyard_halts = halt_on_error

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
        try:
            resolved, arguments = cls._methods.resolve(Call(method, arguments))
        except InvalidCommand as error:
            raise TypeError(str(error)) from None
        call = resolved.oldest_names(arguments)
        try:
            return encode_call(call.method, call.arguments)
        except TypeError:
            if cls._raftyard_json_only:
                raise
        return call.encode(cls._methods.codec)

    @classmethod
    def kind(cls, method: str) -> str | None:
        """Return "command" or "query", or None if the machine has no such method."""
        found = cls._methods.get(method)
        return found.mark.kind if found else None

    def prepare_command(self, command: bytes) -> bytes:
        """Check a call and return it with the names that all releases of the machine know.

        If a subclass has its own ``apply``, other commands are returned as they are.

        Raises:
            InvalidCommand: the command is not a call, or does not match a command of this class.
        """
        try:
            received = decode_call(command)
            method, arguments = self._methods.resolve(received, "command")
        except InvalidCommand:
            if self._raftyard_checks:
                raise
            return command
        call = method.oldest_names(arguments)
        call.checked, call.encode_result = True, received.encode_result
        context = self._raftyard_context
        if (received.tagged_text or call.encode_result) and context and not context.supports_tags():
            if received.tagged_text:
                raise InvalidCommand(
                    "arguments must be JSON until all members are upgraded: one runs a release of "
                    "Raftyard that has no other types"
                )
            call.encode_result = False  # sessions keep results in their state
        return call.encode(self._methods.codec if received.tagged_text else None)

    def apply(self, entry: Entry) -> Any:
        """Run the command in ``entry``.

        Raises:
            UnknownCall: this class does not know the call, but other members have applied it.
        """
        try:
            call = decode_call(entry.command)
        except InvalidCommand as error:
            return refusal_result(str(error))
        if call.tagged_text and not call.checked and self._raftyard_context is not None:
            # Logged by a member of the first release, which refuses it too.
            return refusal_result("not a call: expected JSON with 'method' and 'args'")
        try:
            method, arguments = self._methods.resolve(call, "command")
        except InvalidCommand as error:
            context = self._raftyard_context or NodeContext()
            return refuse_logged_call(call, str(error), self._methods, context)
        if self._raftyard_unfrozen:
            self._raftyard_freeze()
        previous, self._raftyard_applying = self._raftyard_applying, get_ident()
        self.entry = entry
        try:
            result = method.function(self, **arguments)
            if call.encode_result:
                return encoded_result(result, self._methods.codec)
            return copy_result(result)
        except Refused as error:
            return refusal_result(str(error))
        except (Exception, SystemExit) as error:
            if self._raftyard_halts or depends_on_member(error):
                raise
            _log_failure(f"{type(self).__name__}.{method.name}", error)
            return failure_result(error)
        finally:
            del self.entry
            self._raftyard_applying = previous

    def apply_batch(self, entries: Sequence[Entry]) -> list[Any]:
        """Apply entries in order; a subclass's ``apply`` may call commands itself."""
        with self._raftyard_change():
            return [self.apply(entry) for entry in entries]

    def query(self, request: bytes) -> Any:
        """Run the query in ``request``; the result of any other request is a refusal."""
        try:
            call = decode_call(request)
            method, arguments = self._methods.resolve(call, "query")
            result = _query_copy(self, functools.partial(method.function, self, **arguments))
            return encoded_result(result, self._methods.codec) if call.encode_result else result
        except (InvalidCommand, Refused) as error:
            return refusal_result(str(error))
        except SystemExit as error:  # it would end the member's event loop
            raise RuntimeError("a query called sys.exit()") from error

    def dump_state(self) -> Any:
        """Return the state. Override it if attributes have unsupported types."""
        return vars(self)

    def load_state(self, state: Any) -> None:
        """Replace the state with what ``dump_state`` returned, perhaps in an earlier release."""
        defaults = vars(self._raftyard_new())
        vars(self).clear()
        vars(self).update({**defaults, **state})

    def snapshot(self) -> StateSnapshot:
        """Return the state as JSON.

        Dictionaries keep their order, because all members must iterate over them in the same way.

        A large state is frozen later, in steps, or at once when the next command is applied.

        Raises:
            TypeError: the state has an unsupported type. For a large state ``chunks`` raises
                ``SnapshotFailed`` instead.
        """
        state = self.dump_state()
        codec = (
            self._methods.codec if self._raftyard_exact_types() else self._methods.compatible_codec
        )
        snapshot = JsonSnapshot(type(self).__name__, state, codec, attributes=state is vars(self))
        steps = snapshot.freeze_steps()
        while snapshot.is_small:
            if next(steps, steps) is steps:  # there is no further step
                return BytesSnapshot(b"".join(snapshot.checked_chunks()))
        unfrozen = [other for other in self._raftyard_unfrozen if not other.is_frozen]
        self._raftyard_unfrozen = [*unfrozen, snapshot]
        return snapshot

    def restore(self, data: bytes) -> None:
        """Load a snapshot."""
        self._raftyard_load(self._methods.codec.loads(data.decode().removesuffix(TAGGED_TRAILER)))

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[None]:
        """Load a snapshot in steps; the state changes in the last one."""
        if type(self).restore is not MethodMachine.restore:
            yield from super().restore_steps(chunks, position)
        else:
            self._raftyard_load((yield from read_steps(chunks, self._methods.codec)))

    # -- the prefix keeps these names apart from those of commands -----------------------------

    def _raftyard_identity(self) -> MachineIdentity | None:
        identity = super()._raftyard_identity()
        if identity is None:
            return None
        commands = {
            name: method.all_arguments
            for method in self._methods
            if method.mark.kind == "command"
            for name in (method.name, *method.mark.former_names)
        }
        return MachineIdentity(identity.name, identity.former_names, commands)

    def _raftyard_attach(self, context: NodeContext) -> None:
        self._raftyard_context = context

    def _raftyard_prepare_restore(
        self, chunks: Iterable[bytes], position: Position
    ) -> Generator[None, None, Callable[[], object]]:
        own = type(self).restore, type(self).restore_steps
        if own != (MethodMachine.restore, MethodMachine.restore_steps):
            return (yield from super()._raftyard_prepare_restore(chunks, position))
        state = yield from read_steps(chunks, self._methods.codec)
        return lambda: self._raftyard_load(state)

    def _raftyard_exact_types(self) -> bool:
        """Whether snapshots keep subclasses of JSON's types, such as ``defaultdict``."""
        own = type(self).restore, type(self).load_state
        if own != (MethodMachine.restore, MethodMachine.load_state):
            return False  # the class converts the base types itself
        return self._raftyard_context is None or self._raftyard_context.supports_tags()

    def _raftyard_load(self, state: Any) -> None:
        with self._raftyard_change():
            self.load_state(state)

    def _raftyard_freeze(self) -> None:
        """Finish all snapshots, because the state is about to change."""
        for snapshot in self._raftyard_unfrozen:
            snapshot.freeze()
        self._raftyard_unfrozen = []

    @contextmanager
    def _raftyard_change(self) -> Iterator[None]:
        """Allow this thread to call commands directly."""
        self._raftyard_freeze()
        previous, self._raftyard_applying = self._raftyard_applying, get_ident()
        try:
            yield
        finally:
            self._raftyard_applying = previous


def _query_copy(machine: MethodMachine, run: Callable[[], Any]) -> Any:
    """Run a query and return a copy of its result, or the result itself to the machine's
    methods."""
    thread = get_ident()
    if thread in (machine._raftyard_applying, machine._raftyard_querying):
        return run()
    machine._raftyard_querying = thread
    try:
        return copy_result(run())
    finally:
        machine._raftyard_querying = _NO_THREAD


def _check_direct_call(machine: MethodMachine, method: Callable[..., Any]) -> None:
    """Raise ``RuntimeError`` if a command of a node's machine is not called by the node."""
    if machine._raftyard_context is None:  # as in a unit test
        machine._raftyard_freeze()
        return
    name, command = type(machine).__name__, method.__name__
    _, *parameters = inspect.signature(method).parameters
    arguments = ", ".join(f"{parameter}=..." for parameter in parameters)
    encoded = ", ".join(filter(None, [repr(command), arguments]))
    raise RuntimeError(
        f"{name}.{command} is a command: called like this it would change this member alone. Call "
        f"it on the proxy that Replica.replicate() or proxy() returned, or "
        f"through the node: await Handle(node, {name}).{command}({arguments}), or "
        f"await node.propose({name}.encode({encoded}))"
    )


def _log_failure(command: str, error: BaseException) -> None:
    """Log where a command raised, without the message, which may contain arguments."""
    frames = traceback.extract_tb(error.__traceback__)
    place = f"{frames[-1].filename}:{frames[-1].lineno}" if frames else ""
    kind = type(error).__name__
    log.warning("a command raised an exception", command=command, error=kind, at=place)
