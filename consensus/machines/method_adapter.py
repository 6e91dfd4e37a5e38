"""The adapter of a method machine: runs its calls, and stores, restores and hashes its state.

A command takes the path ``apply_steps``, ``apply_call``, ``run_command``, and a query the path
``query``, ``answer_call``, ``run_query``. The methods of ``MethodMachine`` are not on these paths.
They exist for overrides that call ``super()``, and for unit tests.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import functools
import traceback
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextvars import Context
from pathlib import Path
from time import perf_counter
from typing import Any, ClassVar, Final, Self

import attrs

from consensus.codec import (
    SCALARS,
    JsonSnapshot,
    Level,
    ValueCodec,
    check_sample,
    hash_steps,
    read_steps,
)
from consensus.codec.corrections import as_release
from consensus.codec.current import WATCHED
from consensus.errors import ConsensusError, InvalidCommand, Refused, UncertainError
from consensus.machines.adapter import Adapter, ReplaceState
from consensus.machines.calls import Call, decode_call, split_call
from consensus.machines.exceptions import Origin, UncertainFailure, origin_of
from consensus.machines.frames import read_sections
from consensus.machines.kept_rows import KeptRows
from consensus.machines.large import LargeWork
from consensus.machines.lookups import default_sizes, undo_defaults
from consensus.machines.results import (
    ErrorResult,
    copy_result,
    encoded_result,
    exception_result,
    invalid_call_result,
    portable,
    refusal_result,
)
from consensus.machines.running import RUNNING, RunningCall, RunningCommand, direct_clock_ms
from consensus.machines.signatures import Method, MethodTable
from consensus.machines.slow_calls import SLOW_CALL_S, SlowCalls
from consensus.machines.state import (
    copy_state,
    get_state,
    isolate_class_attributes,
    put_back,
    set_state,
)
from consensus.machines.unknown_calls import refuse_logged_call
from consensus.machines.versions import Versions
from consensus.runtime.logs import get_logger
from consensus.statemachine import (
    BytesSnapshot,
    GroupTime,
    Hashes,
    MachineIdentity,
    NodeContext,
    StateSnapshot,
    Step,
    Steps,
    T,
    digest_steps,
    freeze,
    run_steps,
)
from consensus.types import Entry, Position

log = get_logger("consensus.methods")

_FORMS_MAX: Final = 1000

RunCommand = Callable[[RunningCommand, Method, dict[str, Any], Call], Any]
RunQuery = Callable[[Method, Callable[[], Any]], Any]


@attrs.define
class CommandStats:
    """The calls of one command on this member."""

    calls: int = 0
    failures: int = 0
    seconds: float = 0.0
    observe_at: int = 1
    """The observer is called from this number of calls on, and increases it."""


class AdapterObserver:
    """Receives the events of one method machine. ``group.checks`` has the implementation."""

    run_command: RunCommand | None = None
    run_query: RunQuery | None = None
    """In checking mode, these two run each call and check it."""

    def command(self, method: Method, call: Call) -> ErrorResult | None:
        """Called after a successful command. A returned error replaces the command's result."""
        return None

    def snapshot(self, take: Callable[[], StateSnapshot]) -> StateSnapshot:
        """Return the result of ``take``."""
        return take()

    def restore(self, state: Any) -> contextlib.AbstractContextManager[None]:
        """Return the context in which the machine loads ``state``."""
        return contextlib.nullcontext()


class MethodAdapter(Adapter):
    """The adapter of a ``MethodMachine``.

    Args:
        machine: the machine.
        create: creates another machine with the same arguments.
    """

    always_atomic: ClassVar[bool] = False
    """Whether an exception undoes every command, not only those that are declared as atomic."""
    json_only: ClassVar[bool] = False
    """Whether arguments are limited to the types of JSON."""
    fails_if_unstorable: ClassVar[bool] = True
    """Whether callers learn that the state cannot be stored. The status always reports it."""

    def __init__(self, machine: Any, create: Callable[[], Any]) -> None:
        super().__init__(machine)
        self.create = create
        self.table: MethodTable = type(machine)._raftyard_methods
        self.observer = AdapterObserver()
        self.time = GroupTime()
        self.versions = Versions(type(machine))
        self.stats: defaultdict[str, CommandStats] = defaultdict(CommandStats)
        self.slow_calls = SlowCalls(type(machine).__name__)
        self._apply_one = self._run_own_apply if self.own.apply else self.apply_call
        self.ordinary_errors: tuple[type[Exception], ...] = ()
        """Errors of a database that every member gets alike."""
        self._unfrozen: list[JsonSnapshot] = []
        """Snapshots that still refer to the current state."""
        self._is_trial = False
        self.large = LargeWork()
        self.kept_rows = KeptRows()
        self._forms: dict[Hashable, tuple[Method, Call]] = {}
        """Logged calls that match their method as they are; see ``split_call``."""
        self._query_forms: dict[Hashable, tuple[Method, Call]] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        """Let a copy of the machine belong to no node."""
        return type(self), (self.machine, self.create)

    def for_copy(self, machine: Any) -> Self:
        adapter = type(self)(machine, self.create)
        adapter.versions = copy.copy(self.versions)
        object.__setattr__(machine, "_raftyard_adapter", adapter)
        return adapter

    @property
    def takes_only_calls(self) -> bool:
        """False for a class with its own ``apply``, which may have other commands."""
        return not self.own.apply or "_raftyard_applies_calls" in vars(self.owners["apply"])

    def identity(self) -> MachineIdentity:
        commands = {
            name: method.all_arguments
            for method in self.table
            if method.mark.kind == "command"
            for name in (method.name, *method.mark.former_names)
        }
        return attrs.evolve(super().identity(), commands=commands)

    def attach(self, context: NodeContext) -> None:
        if self.context is None:
            isolate_class_attributes(self.machine)
        super().attach(context)
        self.time = context.group_time
        self.observer = context.observe(self) or AdapterObserver()

    def level(self) -> Level:
        """Return the newest format of values that all members can read."""
        if self.context is None or self._is_trial or self.context.members_are_current():
            return Level.NEWEST
        return Level.TAGGED_2

    def clock_ms(self) -> int:
        return self.context.clock_ms() if self.context else direct_clock_ms()

    def postpone(self, by_ms: int) -> None:
        self.change_state(super().postpone, by_ms)

    def open_storage(self, directory: Path) -> None:
        if self.own.open_storage:
            self.own.open_storage(directory)

    def position(self) -> Position:
        return self.own.position() if self.own.position else Position()

    def discard(self) -> None:
        if self.own.discard:
            self.own.discard()
        self.reset()

    def close(self) -> None:
        if self.own.close:
            self.own.close()

    # -- commands ------------------------------------------------------------------------------

    def prepare_command(self, command: bytes) -> bytes:
        return (self.own.prepare_command or self.prepare_call)(command)

    def prepare_call(self, command: bytes) -> bytes:
        """Do the work of ``MethodMachine.prepare_command``."""
        # Asking for the level takes time, and plain JSON is the same at every level.
        level = Level.NEWEST if command.startswith(b'{"args":') else self.level()
        try:
            return self.table.prepare(command, level)
        except InvalidCommand:
            if self.takes_only_calls:
                raise
            return command

    def apply_steps(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        return (self.own.apply_steps or self.apply_calls)(entries)

    def apply_calls(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        """Do the work of ``MethodMachine.apply_steps``."""
        if self.own.apply_batch:
            return self.change_state(self.own.apply_batch, entries)
        # An own ``apply`` and the checking mode need the arguments and the result at once.
        is_direct = not (self.own.apply or self.observer.run_command)
        decode = self._resolve_logged if is_direct else None
        return (yield from self.large.apply_steps(self._apply_one, decode, entries))

    def apply_batch(self, entries: Sequence[Entry]) -> list[Any]:
        return (self.own.apply_batch or self.apply_all)(entries)

    def apply_all(self, entries: Sequence[Entry]) -> list[Any]:
        """Do the work of ``MethodMachine.apply_batch``."""
        return [self._apply_one(entry) for entry in entries]

    def _run_own_apply(self, entry: Entry) -> Any:
        """Call the class's own ``apply``, which may call commands itself."""
        self.freeze_snapshots()
        running = RunningCommand(self.machine, entry, self.time)
        result = Context().run(running.run, self.own.apply or self.apply_call, entry)
        if running.events:
            self.publish(entry.index, running.events)
        return result

    def _resolve_logged(self, command: bytes, form: Hashable) -> Any:
        """Return the method, call and arguments of a logged command, or its refusal."""
        if decoded := self.large.decoded(command):
            return decoded.result()
        try:
            call = decode_call(command)
        except InvalidCommand as error:
            return refusal_result(str(error))
        if call.tagged_text and not call.checked and self.context is not None:
            # A member of release 0.1.0 has logged the call, and has refused it in the same way.
            return refusal_result("not a call: expected JSON with 'method' and 'args'")
        try:
            with as_release(self.time.release):
                method, arguments = self.table.resolve(call, "command")
        except InvalidCommand as error:
            return refuse_logged_call(call, str(error), self.table, self.context or NodeContext())
        if self.context is None and not call.checked:
            call.atomic = method.atomic
        elif not call.checked and self.machine._raftyard_was_refused(method, call):
            return refusal_result(f"release 0.1.0 has refused this call of {method.name}")
        is_plain = form and call.checked and arguments.keys() == call.arguments.keys()
        if is_plain and len(self._forms) < _FORMS_MAX:
            self._forms[form] = method, attrs.evolve(call, arguments={})
        return method, call, arguments

    def apply_call(self, entry: Entry) -> Any:
        """Do the work of ``MethodMachine.apply``."""
        arguments, form = split_call(entry.command)
        if known := self._forms.get(form):
            method, call = known
        elif type(resolved := self._resolve_logged(entry.command, form)) is tuple:
            method, call, arguments = resolved
        else:
            return resolved
        if self._unfrozen:
            self.freeze_snapshots()
        began_s = perf_counter()
        outer = RUNNING.get()  # the class's own ``apply`` may have set variables for the command
        if type(outer) is RunningCommand and outer.machine is self.machine and outer.entry is entry:
            running, run = outer, _call
        else:
            running, run = RunningCommand(self.machine, entry, self.time), Context().run
        result = run(
            self.observer.run_command or self.run_command, running, method, arguments, call
        )
        stats = self.stats[method.name]
        if (took_s := perf_counter() - began_s) > SLOW_CALL_S:
            self.slow_calls.add(method, took_s)
        stats.seconds += took_s
        stats.calls += 1
        if running.events and running is not outer:
            self.publish(entry.index, running.events)
        if type(result) is ErrorResult:
            stats.failures += 1
        elif stats.calls >= stats.observe_at:
            return self.observer.command(method, call) or result
        return result

    def run_command(
        self, running: RunningCommand, method: Method, arguments: dict[str, Any], call: Call
    ) -> Any:
        """Run a command of ``running.machine`` and return its result, also for an exception."""
        RUNNING.set(running)
        events, running.is_atomic = len(running.events), method.atomic
        try:
            try:
                if call.atomic or self.always_atomic:
                    result = self.invoke_atomically(running.machine, method.body, arguments)
                else:
                    result = method.body(running.machine, **arguments)
                if type(result) not in SCALARS:
                    return self.large.command_result(result, self.table.codec, call.encode_result)
                return encoded_result(result, self.table.codec) if call.encode_result else result
            finally:
                if running.tables:
                    running.tables.finish()
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            del running.events[events:]
            if not isinstance(error, Refused):
                kind = type(self.machine)
                origin = origin_of(error, kind, self.ordinary_errors)
                if kind._raftyard_options.halt_on_error or origin is Origin.HOST:
                    raise
                if origin is Origin.UNCERTAIN and self.context is None:
                    raise
                _log_failure(f"{kind.__name__}.{method.name}", error)
                if origin is Origin.UNCERTAIN:
                    raise self._uncertain_failure(error, call) from None
            return self._exception_result(error, call)

    def invoke_atomically(
        self, machine: Any, function: Callable[..., Any], arguments: dict[str, Any]
    ) -> Any:
        """Call the function of a command; an exception undoes its changes."""
        saved = copy_state(machine)
        try:
            result = function(machine, **arguments)
            if (running := RUNNING.get()) and running.tables and running.machine is machine:
                running.tables.encode()  # a row that cannot be encoded undoes the command
            return result
        except BaseException:
            if (running := RUNNING.get()) and running.tables and running.machine is machine:
                running.tables.undo()
            put_back(machine, saved)
            raise

    def invoke_directly(self, function: Callable[..., Any], atomic: bool) -> Any:
        """Call the function of a command of a machine that belongs to no node."""
        self.freeze_snapshots()
        if not (atomic or self.always_atomic):
            return function(self.machine)
        return self.invoke_atomically(self.machine, function, {})

    def _uncertain_failure(self, error: BaseException, call: Call) -> UncertainFailure:
        error = error.__cause__ or error if isinstance(error, UncertainError) else error
        traceback.clear_frames(error.__traceback__)  # their variables may have exhausted the memory
        return UncertainFailure(error, self._exception_result(error, call))

    def publish(self, index: int, events: Sequence[str]) -> None:
        if self.context is not None:
            self.context.publish(index, events)

    def _exception_result(self, error: BaseException, call: Call) -> Any:
        result = exception_result(error, self.table)
        return portable(result) if call.encode_result and call.encode_exception else result

    # -- queries -------------------------------------------------------------------------------

    def query(self, request: Any) -> Any:
        if self.own.query:
            return self.own.query(request)
        return self.answer_call(request)

    def answer_call(self, request: bytes, runner: RunQuery | None = None) -> Any:
        """Return the answer to a query. ``runner`` calls its method, if it is given."""
        began_s = perf_counter()
        try:
            method, call, arguments = self.resolve_query(request)
        except InvalidCommand as error:
            return invalid_call_result(str(error))
        run = functools.partial(method.body, self.machine, **arguments)
        if runner := runner or self.observer.run_query:
            run = functools.partial(runner, method, run)
        codec = self.table.codec
        may_add_keys = codec.classes.has_defaults and not self.is_durable
        sizes = default_sizes(self.machine, codec, arguments) if may_add_keys else []
        try:
            copy = (
                functools.partial(encoded_result, codec=codec)
                if call.encode_result
                else copy_result
            )
            return self.run_query(lambda: copy(run()))
        except SystemExit as error:  # it would end the member's event loop
            raise RuntimeError("a query called sys.exit()") from error
        except (asyncio.CancelledError, GeneratorExit) as error:  # they would end the caller's task
            raise RuntimeError(f"a query raised {type(error).__name__}") from error
        except InvalidCommand as error:
            return refusal_result(str(error))
        except ConsensusError:
            raise
        except Exception as error:
            if isinstance(error, Refused) or (call.encode_result and call.encode_exception):
                return self._exception_result(error, call)
            raise
        finally:
            if sizes:
                undo_defaults(sizes)
            if (took_s := perf_counter() - began_s) > SLOW_CALL_S:
                self.slow_calls.add(method, took_s)

    def resolve_query(self, request: bytes) -> tuple[Method, Call, dict[str, Any]]:
        """Return the method, call and arguments of a query; raise ``InvalidCommand`` if wrong."""
        arguments, form = split_call(request)
        if known := self._query_forms.get(form):
            return *known, arguments
        call = decode_call(request)
        method, arguments = self.table.resolve(call, "query")
        is_plain = form and not call.defaults and arguments.keys() == call.arguments.keys()
        if is_plain and len(self._query_forms) < _FORMS_MAX and call.encode(None) == request:
            self._query_forms[form] = method, attrs.evolve(call, arguments={}, arguments_text="")
        return method, call, arguments

    def run_query(self, run: Callable[[], Any]) -> Any:
        """Call a function that only reads the state."""
        now_ms = self.clock_ms if self.context else functools.partial(int, self.clock_ms())
        running = RunningCall(self.machine, now_ms, self.time)
        if (watched := WATCHED.get()) is not None:
            watched.append(running)
        return Context().run(running.run, run)

    # -- snapshots and hashes ------------------------------------------------------------------

    def dump_state(self) -> Any:
        return self.own.dump_state() if self.own.dump_state else get_state(self.machine)

    def _state_codec(self) -> ValueCodec:
        if self.own.restore:
            return self.table.compatible_codec
        codec = self.table.lenient_codec if self.own.load_state else self.table.codec
        return codec.for_state_of(self.machine)

    def snapshot(self) -> StateSnapshot:
        return self.observer.snapshot(self.own.snapshot or self.json_snapshot)

    def trial_snapshot(self) -> StateSnapshot:
        self._is_trial = True
        try:
            return (self.own.snapshot or self.json_snapshot)()
        finally:
            self._is_trial = False

    def json_snapshot(self, *, share: bool = True) -> StateSnapshot:
        """Do the work of ``MethodMachine.snapshot``."""
        snapshot = JsonSnapshot(
            type(self.machine).__name__,
            self.dump_state(),
            self._state_codec().at_level(self.level()),
            attributes=not self.own.dump_state,
            share=share and not self.own.restore,
        )
        steps = snapshot.freeze_steps()
        while snapshot.is_small:
            if next(steps, steps) is steps:  # there is no further step
                return BytesSnapshot(b"".join(snapshot.checked_chunks()))
        self._unfrozen = [*(other for other in self._unfrozen if not other.is_frozen), snapshot]
        return snapshot

    def freeze_snapshots(self) -> None:
        """Finish all snapshots, because the state is about to change."""
        while self._unfrozen:
            self._unfrozen.pop().freeze()

    def check_state(self) -> None:
        if self.own.snapshot:
            super().check_state()
        else:
            check_sample(self.dump_state(), self._state_codec(), attributes=not self.own.dump_state)

    def state_hash(self) -> bytes:
        return (self.own.state_hash or self.snapshot_hash)()

    def snapshot_hash(self) -> bytes:
        """Do the work of ``MethodMachine.state_hash``."""
        snapshot = self.own.snapshot() if self.own.snapshot else self.json_snapshot(share=False)
        return bytes(run_steps(digest_steps(snapshot)))

    def hash_steps(self) -> Steps[Hashes]:
        return (self.own.hash_steps or self.attribute_hashes)()

    def attribute_hashes(self) -> Steps[Hashes]:
        """Do the work of ``MethodMachine.hash_steps``."""
        if self.own.state_hash:
            return {"": self.own.state_hash()}
        if self.own.snapshot:
            return (yield from freeze(self.trial_snapshot()))
        codec = self._state_codec().at_level(self.level())
        state, named = self.dump_state(), not self.own.dump_state
        # An override that calls ``super()`` receives a plain dictionary.
        return (
            yield from hash_steps(state, codec, attributes=named, defer=not self.own.hash_steps)
        )

    # -- restoring -----------------------------------------------------------------------------

    def restore(self, data: bytes) -> None:
        (self.own.restore or self.load_snapshot)(data)

    def load_snapshot(self, data: bytes) -> None:
        """Do the work of ``MethodMachine.restore``."""
        self.load(self._state_codec().loads(b"".join(_own_section([data])).decode()))

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        yield from (self.own.restore_steps or self.load_snapshot_steps)(chunks, position)

    def load_snapshot_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        """Do the work of ``MethodMachine.restore_steps``."""
        if self.own.restore:
            data = b"".join(_own_section(chunks))
            yield None
            self.own.restore(data)
        else:
            self.load((yield from read_steps(_own_section(chunks), self._state_codec())))

    def prepare_restore(self, chunks: Iterable[bytes], position: Position) -> Steps[ReplaceState]:
        if self.own.restore or self.own.restore_steps:
            return (yield from super().prepare_restore(chunks, position))
        return functools.partial(self.load, (yield from read_steps(chunks, self._state_codec())))

    def load(self, state: Any) -> None:
        """Replace the state with a decoded snapshot."""
        with self.observer.restore(state):
            self.change_state(self.own.load_state or self.set_attributes, state)

    def set_attributes(self, state: Any) -> None:
        """Do the work of ``MethodMachine.load_state``."""
        set_state(self.machine, state, self.create())

    def change_state(self, function: Callable[..., T], *args: Any) -> T:
        """Call a function that may change the state and call commands directly."""
        self.freeze_snapshots()
        running = RunningCall(self.machine, self.clock_ms, self.time, may_change=True)
        return Context().run(running.run, function, *args)


def _call(function: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    return function(*args, **options)


def _own_section(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the machine's part of a snapshot that may also have sections of the framework."""
    for section in read_sections(chunks):
        if section.is_machine:
            yield from section.chunks


def _log_failure(command: str, error: BaseException) -> None:
    """Log where a command raised, without the message, which may contain arguments."""
    frames = traceback.extract_tb(error.__traceback__)
    place = f"{frames[-1].filename}:{frames[-1].lineno}" if frames else ""
    kind = type(error).__name__
    log.warning("a command raised an exception", command=command, error=kind, at=place)
