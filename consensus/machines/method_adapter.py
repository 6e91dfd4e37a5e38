"""The adapter of a method machine: checks calls, runs them, and turns exceptions into results."""

from __future__ import annotations

import functools
import traceback
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from contextvars import Context
from time import perf_counter
from typing import Any, ClassVar, Final

import attrs

from consensus.errors import ConsensusError, InvalidCommand, Refused
from consensus.machines import checking
from consensus.machines.calls import Call, decode_call, split_call
from consensus.machines.codec import SCALARS, Level, NeedsUpgrade
from consensus.machines.exceptions import depends_on_member
from consensus.machines.results import (
    ErrorResult,
    copy_result,
    encoded_result,
    exception_result,
    failure_result,
    portable,
    refusal_result,
)
from consensus.machines.running import RUNNING, RunningCall, RunningCommand
from consensus.machines.signatures import Method
from consensus.machines.state import copy_state, put_back
from consensus.machines.state_adapter import StateAdapter
from consensus.machines.unknown_calls import refuse_logged_call
from consensus.runtime.logs import get_logger
from consensus.statemachine import MachineIdentity, NodeContext, Steps, apply_in_slices
from consensus.types import Entry

log = get_logger("consensus.methods")

UNSTORABLE: Final = "unstorable state"
"""Topic of the problem."""
_FORMS_MAX: Final = 1000
_CHECK_CALLS_MAX: Final = 4096
"""A sample of the state is checked after 1, 2, 4, ... calls of a command, and then this often."""


@attrs.define
class CommandStats:
    """The calls of one command on this member."""

    calls: int = 0
    failures: int = 0
    seconds: float = 0.0
    check_at: int = 1


class MethodAdapter(StateAdapter):
    """The adapter of a ``MethodMachine``."""

    json_only: ClassVar[bool] = False
    """Whether arguments are limited to the types of JSON."""

    def __init__(self, machine: Any, create: Callable[[], Any]) -> None:
        super().__init__(machine, create)
        self.stats: defaultdict[str, CommandStats] = defaultdict(CommandStats)
        self._unstorable = self._reported = ""
        self._checking = False
        self._forms: dict[Hashable, tuple[Method, Call]] = {}
        """Logged calls that match their method as they are; see ``split_call``."""

    @property
    def takes_only_calls(self) -> bool:
        """False for a class with its own ``apply``, which may have other commands."""
        return not self.overrides("apply")

    def identity(self) -> MachineIdentity:
        commands = {
            name: method.all_arguments
            for method in self.table
            if method.mark.kind == "command"
            for name in (method.name, *method.mark.former_names)
        }
        return attrs.evolve(super().identity(), commands=commands)

    def attach(self, context: NodeContext) -> None:
        super().attach(context)
        self._checking = context.checking and not self.is_durable

    def prepare_call(self, command: bytes) -> bytes:
        """Do the work of ``MethodMachine.prepare_command``."""
        try:
            received = decode_call(command)
            received.defaults = None
            method, arguments = self.table.resolve(received, "command")
        except InvalidCommand:
            if self.takes_only_calls:
                raise
            return command
        call = method.logged_call(arguments)
        call.encode_result = received.encode_result
        call.encode_exception = received.encode_exception
        if self.context and self.context.stores_results:  # no group admits the call
            return self.encode_for_members(call, tagged=bool(received.tagged_text))
        return call.encode(self.table.codec if received.tagged_text else None)

    def encode_for_members(self, call: Call, *, tagged: bool) -> bytes:
        """Return a checked call without the features that some member's Raftyard lacks.

        Raises:
            InvalidCommand: that member could not decode the arguments.
        """
        level = self.level()
        if level is Level.PLAIN and tagged:
            raise InvalidCommand(
                "arguments must be JSON until all members are upgraded: one runs a release of "
                "Raftyard that has no other types"
            )
        if level < Level.TAGGED_2:
            call.atomic = False
            if self.context and self.context.stores_results:
                call.encode_exception = False
                call.encode_result &= level > Level.PLAIN
        try:
            return call.encode(self.table.codec.at_level(level) if tagged else None)
        except NeedsUpgrade as error:
            raise InvalidCommand(str(error)) from None

    def apply_calls(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        """Do the work of ``MethodMachine.apply_steps``."""
        if self._has_own_batches:
            return self.change_state(self.apply_batch, entries)
        return (yield from apply_in_slices(self.apply_one, entries))

    def apply_all(self, entries: Sequence[Entry]) -> list[Any]:
        """Do the work of ``MethodMachine.apply_batch``."""
        return [self.apply_one(entry) for entry in entries]

    @functools.cached_property
    def _has_own_batches(self) -> bool:
        return self.overrides("apply_batch")

    @functools.cached_property
    def apply_one(self) -> Callable[[Entry], Any]:
        """The machine's ``apply``, which may call commands itself."""
        return self._run_own_apply if self.overrides("apply") else self.apply_call

    def _run_own_apply(self, entry: Entry) -> Any:
        self.freeze_snapshots()
        running = RunningCommand(self.machine, entry)
        result = Context().run(running.run, self.hook("apply"), entry)
        if running.events:
            self.publish(entry.index, running.events)
        return result

    def _resolve_logged(self, command: bytes, form: Hashable) -> Any:
        """Return the method, call and arguments of a logged command, or its refusal."""
        try:
            call = decode_call(command)
        except InvalidCommand as error:
            return refusal_result(str(error))
        if call.tagged_text and not call.checked and self.context is not None:
            # Logged by a member without tagged values, which refuses it too.
            return refusal_result("not a call: expected JSON with 'method' and 'args'")
        try:
            method, arguments = self.table.resolve(call, "command")
        except InvalidCommand as error:
            return refuse_logged_call(call, str(error), self.table, self.context or NodeContext())
        if self.context is None and not call.checked:
            call.atomic = method.atomic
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
            running, run = RunningCommand(self.machine, entry), Context().run
        if self._checking:
            result = run(checking.run_command, self, running, method, arguments, call)
        else:
            result = run(self.run_command, running, method, arguments, call)
        stats = self.stats[method.name]
        stats.seconds += perf_counter() - began_s
        stats.calls += 1
        if running.events and running is not outer:
            self.publish(entry.index, running.events)
        if type(result) is ErrorResult:
            stats.failures += 1
        elif stats.calls >= stats.check_at:
            return self._check_state_after(method, call) or result
        return result

    def run_command(
        self, running: RunningCommand, method: Method, arguments: dict[str, Any], call: Call
    ) -> Any:
        """Run a command of ``running.machine`` and return its result, also for an exception."""
        RUNNING.set(running)
        events, running.is_atomic = len(running.events), method.atomic
        try:
            result = self.invoke(running.machine, method.body, arguments, call.atomic)
            if call.encode_result:
                return encoded_result(result, self.table.codec)
            return result if type(result) in SCALARS else copy_result(result)
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            del running.events[events:]
            if not isinstance(error, Refused):
                if self.machine._raftyard_options.halt_on_error or self.halts_member(error):
                    raise
                _log_failure(f"{type(self.machine).__name__}.{method.name}", error)
            return self._exception_result(error, call)

    def invoke(
        self, machine: Any, function: Callable[..., Any], arguments: dict[str, Any], atomic: bool
    ) -> Any:
        """Call the function of a command; if ``atomic``, an exception undoes its changes."""
        if not atomic:
            return function(machine, **arguments)
        saved = copy_state(machine)
        try:
            return function(machine, **arguments)
        except BaseException:
            put_back(machine, saved)
            raise

    def invoke_directly(self, function: Callable[..., Any], atomic: bool) -> Any:
        """Call the function of a command of a machine that belongs to no node."""
        self.freeze_snapshots()
        return self.invoke(self.machine, function, {}, atomic)

    def halts_member(self, error: BaseException) -> bool:
        """Return whether other members may have run the command without this error."""
        return depends_on_member(error, type(self.machine))

    def publish(self, index: int, events: Sequence[str]) -> None:
        if self.context is not None:
            self.context.publish(index, events)

    def _exception_result(self, error: BaseException, call: Call) -> Any:
        result = exception_result(error, self.table)
        return portable(result) if call.encode_result and call.encode_exception else result

    def state_is_unstorable(self, reason: str) -> None:
        """Let the next command tell its caller what a pass over the whole state has newly found."""
        if bool(reason) != bool(self._reported):
            self._unstorable = self._reported = reason
            for stats in self.stats.values():
                stats.check_at = 0

    def report_unstorable(self, reason: str) -> None:
        if self.context is not None and not self.context.stores_results:
            self.state_is_unstorable(reason)
            self.context.report(UNSTORABLE, unstorable_problem(type(self.machine).__name__, reason))

    def _check_state_after(self, method: Method, call: Call) -> ErrorResult | None:
        self.check_outside_variables()
        stats = self.stats[method.name]
        reason, self._unstorable = self._unstorable, ""
        context, known = self.context, "" if reason else self._reported
        if context is not None and not context.stores_results:
            try:
                # The cost of a class's own methods may grow with the state.
                if stats.check_at <= 1 or not self.overrides("snapshot", "dump_state"):
                    self.check_state()
            except TypeError as error:
                reason = str(error)
            except Exception:  # the next snapshot reports it
                pass
            if reason:
                self._reported = reason
                context.report(UNSTORABLE, unstorable_problem(type(self.machine).__name__, reason))
            # A single machine can run from its log, so only one typed call fails.
            is_typed = call.encode_result and call.encode_exception
            if reason and (context.in_set or (is_typed and reason != known)):
                message = f"{method.name} was applied, but the state cannot be stored: {reason}"
                return failure_result(TypeError(message))
        stats.check_at = stats.calls + min(stats.calls, _CHECK_CALLS_MAX)
        return None

    def answer_call(self, request: bytes) -> Any:
        """Do the work of ``MethodMachine.query``."""
        try:
            call = decode_call(request)
            method, arguments = self.table.resolve(call, "query")
        except InvalidCommand as error:
            return refusal_result(str(error))
        run = functools.partial(method.body, self.machine, **arguments)
        if self._checking:
            run = functools.partial(checking.run_query, self, method, run)
        try:
            if call.encode_result:
                return self.run_query(lambda: encoded_result(run(), self.table.codec))
            return self.run_query(lambda: copy_result(run()))
        except SystemExit as error:  # it would end the member's event loop
            raise RuntimeError("a query called sys.exit()") from error
        except InvalidCommand as error:
            return refusal_result(str(error))
        except ConsensusError:
            raise
        except Exception as error:
            if isinstance(error, Refused) or (call.encode_result and call.encode_exception):
                return self._exception_result(error, call)
            raise

    def run_query(self, run: Callable[[], Any]) -> Any:
        """Call a function that only reads the state."""
        now_ms = self.clock_ms if self.context else functools.partial(int, self.clock_ms())
        return Context().run(RunningCall(self.machine, now_ms).run, run)


def _call(function: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    return function(*args, **options)


def unstorable_problem(machine: str, reason: str) -> str:
    """Return the text of the problem ``UNSTORABLE``."""
    return f"the state of {machine} cannot be stored, so the log is kept and grows: {reason}"


def _log_failure(command: str, error: BaseException) -> None:
    """Log where a command raised, without the message, which may contain arguments."""
    frames = traceback.extract_tb(error.__traceback__)
    place = f"{frames[-1].filename}:{frames[-1].lineno}" if frames else ""
    kind = type(error).__name__
    log.warning("a command raised an exception", command=command, error=kind, at=place)
