"""The model: a plain object of the machine's class, which receives the commands in log order."""

from __future__ import annotations

import copy
import functools
import tempfile
from collections.abc import Callable, Hashable, Mapping
from datetime import datetime
from pathlib import Path
from typing import Any

from consensus import context
from consensus.codec.current import WATCHED, TableUser
from consensus.errors import ConfigError
from consensus.machines.adapter import adapter_of
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.outcomes.errors import UncertainFailure
from consensus.machines.outcomes.results import ErrorResult, decode_result, error_name
from consensus.machines.running import running_command
from consensus.machines.signatures.encoding import decode_call
from consensus.machines.timers.jobs import PUSH, MissingQueue
from consensus.machines.timers.pending import CHANGE
from consensus.runtime.annotations import signature_of
from consensus.runtime.behaviours import FAILED_TIMERS_KEPT
from consensus.runtime.releases import Release
from consensus.runtime.restores import Restore
from consensus.services.checks.hashing import complete_steps
from consensus.statemachine import NodeContext, StateMachine, read_chunks, run_steps
from consensus.testing.lifecycle.classes import remember_classes
from consensus.testing.lifecycle.jobs import PushedJob
from consensus.testing.lifecycle.records import Answer, RecordedCall
from consensus.testing.lifecycle.subject import Release as MachineRelease
from consensus.testing.lifecycle.subject import Subject, create, derive
from consensus.testing.lifecycle.timers import ExpectedTimers
from consensus.testing.lifecycle.values import canonical
from consensus.types import Entry, Position

_EMITTED: dict[int, list[str]] = {}


@functools.cache
def _emitting(kind: Any) -> Any:
    def apply(self: StateMachine, entry: Entry) -> Any:
        result = kind.apply(self, entry)
        _EMITTED[id(self)] = running_command("apply").events
        return result

    return derive(kind, apply)


def state_hashes(machine: StateMachine) -> Mapping[str, bytes]:
    """Return the hash of each part of a machine's state."""
    return dict(run_steps(complete_steps(run_steps(adapter_of(machine).hash_steps()))))


class Model:
    """The plain object of one machine; one that keeps its state on disk uses ``directory``."""

    def __init__(self, subject: Subject, earlier: bool, directory: Path) -> None:
        self.subject = subject
        self.events: list[tuple[int, Answer]] = []
        """The emitted events, with the indexes of their commands."""
        self.timers = ExpectedTimers(subject.name)
        self.pushed: list[PushedJob] = []
        """The jobs of the commands that have succeeded."""
        self.delivered: list[PushedJob] = []
        """The pushed jobs that have entered this queue."""
        self.queues: dict[str, Any] = {}
        self.restores: tuple[Restore, ...] = ()
        """See ``GroupTime``."""
        self._directory = directory
        self._position = Position()
        self._version = 1
        self.machine = self._create(subject.release(earlier))

    @property
    def last_token(self) -> int:
        """The last fencing token of a built-in machine, or else 0."""
        fields = vars(self.machine) if hasattr(self.machine, "_raftyard_expire") else {}
        return int(fields.get("_last_token") or fields.get("_last_receipt") or 0)

    def close(self) -> None:
        adapter_of(self.machine).close()

    def upgrade(self) -> None:
        """Continue with an object of the latest release."""
        if self.subject.earlier is not None:
            self.continue_with(self.subject.latest)

    def continue_with(self, release: MachineRelease) -> None:
        """Move the state to an object of another release."""
        chunks = read_chunks(adapter_of(self.machine).snapshot())
        self.close()
        self.machine = self._create(release)
        run_steps(adapter_of(self.machine).restore_steps(chunks, self._position))

    def apply(self, entry: Entry, release: Release) -> Answer:
        """Apply the next entry as ``release`` does, and return what its caller must receive."""
        adapter = adapter_of(self.machine)
        is_first = not self._position.index
        self._position = Position(entry.index, entry.term, entry.clock_ms)
        if not isinstance(adapter, MethodAdapter):
            return self._run(entry, Answer.of)
        adapter.time.release, adapter.time.queues = release, self.queues
        adapter.time.restores = self.restores
        adapter.versions.active = self._version
        if is_first:
            adapter.versions.begin(entry)
        return self._run(entry, lambda result: self._answer_call(adapter, entry, result))

    def _run(self, entry: Entry, answer: Callable[[Any], Answer]) -> Answer:
        try:
            (result,) = adapter_of(self.machine).apply_batch([entry])
        except Exception as error:
            raised = error.__context__ if isinstance(error, UncertainFailure) else error
            if isinstance(raised, MissingQueue):  # a mistake in the test, not a violation
                raise ConfigError(
                    f"{self.subject.name} pushes jobs to {raised.queue!r}, and the test has no "
                    f"such queue. To discard them, pass skip_calls={[*self.queues, raised.queue]!r}"
                ) from None
            self.timers.fail_by_vote(entry)
            return Answer.of_error(error.error if isinstance(error, UncertainFailure) else error)
        return answer(result)

    def _answer_call(self, adapter: MethodAdapter, entry: Entry, result: Any) -> Answer:
        self._version = adapter.versions.active
        self.timers.are_known &= id(self.machine) in _EMITTED  # a command can hide ``apply``
        emitted = _EMITTED.pop(id(self.machine), [])
        if error_name(result) and FAILED_TIMERS_KEPT.applies_in(adapter.time.release):
            is_undone = self._table.get(decode_call(entry.command).method).is_undone
            self.timers.fail(entry, is_undone=is_undone or adapter.always_atomic)
        if type(result) is not ErrorResult:
            for text in emitted:
                if text.startswith(PUSH):
                    self.pushed.append(PushedJob.of_change(entry.index, text))
                elif text.startswith(CHANGE):
                    self.timers.change(text, self._table.codec.classes)
                else:
                    self.events.append((entry.index, Answer.of(self._table.codec.loads(text))))
        try:
            is_text = type(result) is ErrorResult or decode_call(entry.command).encode_result
            return Answer.of(decode_result(result, self._table) if is_text else result)
        except Exception as error:
            return Answer.of_error(error)

    def query(self, call: RecordedCall, time: datetime) -> tuple[Answer, bool]:
        """Return the answer to a query in the current state, and whether it has read the time."""
        queries: list[TableUser] = []
        token = WATCHED.set(queries)
        try:
            with context.testing(time, self._version):
                return self._answer_query(call), any(query.reads_clock for query in queries)
        finally:
            WATCHED.reset(token)

    def _answer_query(self, call: RecordedCall) -> Answer:
        arguments = copy.deepcopy(call.arguments)
        try:
            if self.subject.is_plain:
                return Answer.of(self.machine.query(arguments["data"]))
            return Answer.of(getattr(self.machine, call.method)(**arguments))
        except Exception as error:
            return Answer.of_error(error)

    def call_in(self, entry: Entry) -> tuple[str, dict[str, Any]]:
        """Return the method and the arguments of an entry."""
        if self.subject.is_plain:
            return "apply", {"data": entry.command}
        call = decode_call(entry.command)
        try:
            method, arguments = self._table.resolve(call, "command")
        except TypeError:  # no member could apply it
            return call.method, call.arguments
        return method.name, arguments

    def identify(self, method: str, arguments: dict[str, Any]) -> Hashable:
        """Return a value that is equal for a call and its entry."""
        function = None if self.subject.is_plain else getattr(self.subject.machine, method, None)
        defaults = _defaults(function) if function else {}
        return self.subject.name, method, canonical({**defaults, **arguments})

    @property
    def _table(self) -> Any:
        return adapter_of(self.machine).table  # type: ignore[attr-defined]

    def _create(self, release: MachineRelease) -> Any:
        subclass = (lambda kind: kind) if self.subject.is_plain else _emitting
        machine = create(release, subclass)
        adapter = adapter_of(machine)
        remember_classes(machine)
        if adapter.is_durable:
            adapter.open_storage(Path(tempfile.mkdtemp(dir=self._directory)))
        else:  # hashes may depend on the state that the adapter sees when it is attached
            adapter.attach(NodeContext())
            adapter.context = None
        return machine


@functools.cache
def _defaults(function: Any) -> dict[str, Any]:
    parameters = signature_of(function).parameters.values()
    return {each.name: each.default for each in parameters if each.default is not each.empty}
