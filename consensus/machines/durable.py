"""The base class for method machines that keep their state in a transactional store on disk."""

from __future__ import annotations

import abc
import contextlib
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import wait
from typing import Any, ClassVar, NamedTuple

from consensus.codec import dumps_json
from consensus.errors import InvalidCommand, UncertainError
from consensus.machines.adapter import Adapter
from consensus.machines.calls import decode_call
from consensus.machines.exceptions import UncertainFailure
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.method_machine import MethodMachine
from consensus.machines.query_threads import QueryThreads
from consensus.machines.results import dump_result, encoded_result, load_result
from consensus.machines.versions import is_activation
from consensus.runtime.threadpool import ThreadPool
from consensus.statemachine import NodeContext, Step, Steps, note_failed_entry
from consensus.types import Entry, Position


class RolledBack(Exception):
    """The last command of a batch has caused the rollback of the whole transaction.

    That command fails, and those before it run again.

    Args:
        reason: the error for its caller; None if the command has raised it already.
    """

    def __init__(self, reason: Exception | None = None) -> None:
        self.reason = reason


class StoreMethods(NamedTuple):
    """The methods of a ``DurableMethodMachine`` for its store, with defaults for optional ones."""

    begin_batch: Callable[[], None]
    command_scope: Callable[[], contextlib.AbstractContextManager[Any]]
    commit_batch: Callable[[Position, bytes, int], None]
    abort_batch: Callable[[], None]
    stored_outcomes: Callable[[], Iterable[bytes]]
    sync_storage: Callable[[], None]
    query_scope: Callable[[], contextlib.AbstractContextManager[Any]]
    ends_batch: Callable[[], bool] = bool
    interrupt_batch: Callable[[], None] = lambda: None
    setup_commands: Callable[[], list[bytes]] = list
    environment: Callable[[], str] = str
    problems: Callable[[], list[str]] = list
    own_capabilities: Callable[[], list[str]] = list
    needs_capability: Callable[[str, Mapping[str, Any], str], bool] = lambda *_: False
    quick_query: Callable[[Any, Mapping[str, Any]], Callable[[], Any] | None] = lambda *_: None
    quick_view: Callable[[], contextlib.AbstractContextManager[Any]] = contextlib.nullcontext


class DurableAdapter(MethodAdapter):
    """Runs the commands of a ``DurableMethodMachine`` in one thread, and its queries in others."""

    always_atomic = True

    def __init__(self, machine: Any, create: Callable[[], Any]) -> None:
        super().__init__(machine, create)
        self._writer = ThreadPool("commands", 1)
        self._readers: QueryThreads | None = None
        self._events: dict[int, Sequence[str]] = {}
        self._stored: dict[int, tuple[str | None, Sequence[str]]] | None = None
        self._checkpoint_index = 0
        self.ordinary_errors = type(machine).ordinary_errors
        self._last_begun: Entry | None = None
        self.store = StoreMethods(**self.bind_overrides(StoreMethods._fields))
        self._has_shortcuts = (
            self.store.quick_query is not StoreMethods._field_defaults["quick_query"]
        )

    @property
    def is_durable(self) -> bool:
        return True

    def attach(self, context: NodeContext) -> None:
        super().attach(context)
        self._stored, self._checkpoint_index = None, 0

    def check_state(self) -> None:
        pass

    def apply_calls(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        self._stored = None
        try:
            results: list[Any] = yield from self._in_writer(self.apply_all, entries)
        except UncertainFailure:
            self._publish_committed()
            raise
        self._publish_committed()
        return results

    def _publish_committed(self) -> None:
        for index, events in self._events.items():
            super().publish(index, events)

    def apply_all(self, entries: Sequence[Entry]) -> list[Any]:
        self._events = {}
        results: list[Any] = []
        end, failure = len(entries), None
        while len(results) < end:
            try:
                results += self._apply_transaction(entries[len(results) : end])
            except UncertainFailure as error:  # the commands before it run again
                failure, end = error, entries.index(self._last_begun)
                committed = entries[len(results)].index
                self._events = {k: each for k, each in self._events.items() if k < committed}
        if failure is not None:
            note_failed_entry(failure, entries[end], results)
            raise failure
        return results

    def _apply_transaction(self, entries: Sequence[Entry], failure: Any = None) -> list[Any]:
        """Apply and commit the first entries; ``failure`` is the known result of the last one."""
        results, version = [], self.versions.active
        self.store.begin_batch()
        try:
            for entry in entries:
                self._last_begun = entry
                is_known = failure is not None and entry is entries[-1]
                results.append(failure if is_known else self._apply_one(entry))
                if self.store.ends_batch():
                    break
            self._commit(entries[: len(results)], results)
        except BaseException as error:
            self.store.abort_batch()
            self.versions.active = version
            if isinstance(error, UncertainError):  # from the commit
                raise self._uncertain_failure(error, decode_call(entry.command)) from None
            if not isinstance(error, RolledBack) or is_known:
                raise
            failure = results[-1]
            if error.reason is not None:
                failure = self._exception_result(error.reason, decode_call(entry.command))
        else:
            return results
        self._events.pop(entry.index, None)
        return self._apply_transaction(entries[: len(results)], failure)

    def _commit(self, entries: Sequence[Entry], results: list[Any]) -> None:
        codec = self.table.codec
        outcomes = [
            (entry.index, dump_result(each, codec), self._events.get(entry.index))
            for entry, each in zip(entries, results, strict=True)
        ]
        term, index, clock_ms, _ = entries[-1]
        position = Position(index, term, clock_ms)
        self.store.commit_batch(position, dumps_json(outcomes).encode(), self._checkpoint_index)

    def _in_writer(self, function: Callable[..., Any], *args: Any) -> Steps[Any]:
        done = self._writer.submit(function, *args)
        try:
            yield done
        finally:
            if not done.done():  # the machine is about to be restored or closed
                self.store.interrupt_batch()
                wait([done])
        return done.result()

    def invoke_atomically(
        self, machine: Any, function: Callable[..., Any], arguments: dict[str, Any]
    ) -> Any:
        with self.store.command_scope():
            return function(machine, **arguments)

    def publish(self, index: int, events: Sequence[str]) -> None:
        self._events[index] = events

    def replay(self, entries: Sequence[Entry]) -> list[Any]:
        """Return the results of entries that the machine applied before its restart."""
        if self._stored is None:
            batches = map(json.loads, self.store.stored_outcomes())
            self._stored = {index: rest for batch in batches for index, *rest in batch}
        results = []
        for entry in entries:
            result, events = self._stored.pop(entry.index, (None, ()))
            results.append(load_result(result, None))
            if is_activation(entry.command) and (result or "").isdigit():
                self.versions.check(int(result or 0))
                self.versions.active = int(result or 0)
            if events:
                super().publish(entry.index, events)
        return results

    def sync_steps(self) -> Iterator[Step]:
        """Bring the machine's ``position`` up to date."""
        return self._in_writer(self.store.sync_storage)

    def checkpointed(self, index: int) -> None:
        """Note that no entry up to ``index`` is replayed any more."""
        self._checkpoint_index = index

    def query(self, request: Any) -> Any:
        if self.context is None:
            return super().query(request)
        if self._readers is None:
            self._readers = QueryThreads(
                self._answer,
                type(self.machine).query_threads,
                self._run_shortcut,
                self.store.quick_view,
            )
        return self._readers.submit(request)

    def _answer(self, request: Any) -> Any:
        answer = self._run_shortcut(request)
        return super().query(request) if answer is None else answer

    def _run_shortcut(self, request: Any) -> Any:
        return shortcut() if (shortcut := self.shortcut(request)) else None

    def shortcut(self, request: Any) -> Callable[[], Any] | None:
        """Return what ``quick_query`` returns for a request, with the result as it is sent."""
        if self.own.query or self.observer.run_query or not self._has_shortcuts:
            return None
        try:
            method, call, arguments = self.resolve_query(request)
        except InvalidCommand:
            return None
        run = self.store.quick_query(method.function, arguments)
        if run is None or not call.encode_result:
            return run
        return lambda: (
            None if (result := run()) is None else encoded_result(result, self.table.codec)
        )

    def run_query(self, run: Callable[[], Any]) -> Any:
        def scoped() -> Any:
            with self.store.query_scope():
                return run()

        return super().run_query(scoped)

    def close(self) -> None:
        self._writer.close()
        if self._readers is not None:
            self._readers.close()
            self._readers = None
        super().close()


def durable_adapters(adapters: Mapping[str, Adapter]) -> dict[str, DurableAdapter]:
    """Return the adapters of the machines that are a ``DurableMethodMachine``."""
    return {name: each for name, each in adapters.items() if isinstance(each, DurableAdapter)}


class DurableMethodMachine(MethodMachine, adapter=DurableAdapter):
    """A method machine whose state is in a transactional store, such as a database.

    Commands run in a thread of their own and queries in ``query_threads`` others, so neither delays
    the member. A subclass implements the methods below, and ``open_storage``, ``position``,
    ``snapshot``, ``restore_steps``, ``discard`` and ``close``. The event loop calls those; queries
    may still be running then.
    """

    query_threads: ClassVar[int] = 4
    ordinary_errors: ClassVar[tuple[type[Exception], ...]] = ()
    """Errors of the store that all members have alike, and that therefore reach the caller. A
    ``StorageError`` halts the member, and after ``DataDamaged`` it is rebuilt from the others.
    The members vote about an ``UncertainError``."""

    @abc.abstractmethod
    def begin_batch(self) -> None:
        """Begin the transaction for a batch of commands."""

    @abc.abstractmethod
    def command_scope(self) -> contextlib.AbstractContextManager[Any]:
        """Return the context of one command, which undoes its changes after an exception.

        A command that a unit test calls directly has this context, but no batch.
        """

    def ends_batch(self) -> bool:
        """Return whether the batch must be committed after the command that has just run."""
        return False

    @abc.abstractmethod
    def commit_batch(self, position: Position, outcomes: bytes, obsolete_index: int) -> None:
        """Commit the batch together with its position and its outcomes. It need not be synced.

        Args:
            position: that of the batch's last command.
            outcomes: results and events, for ``stored_outcomes``. They differ between members.
            obsolete_index: the outcomes of batches up to this index can be deleted.

        Raises:
            RolledBack, UncertainError: because of the last command, for which ``ends_batch`` was
                true.
        """

    @abc.abstractmethod
    def abort_batch(self) -> None:
        """Roll the batch back, after an error."""

    def interrupt_batch(self) -> None:
        """Let the running batch fail soon, from another thread. It must not commit a part."""

    @abc.abstractmethod
    def stored_outcomes(self) -> Iterable[bytes]:
        """Return the outcomes that ``commit_batch`` has stored and not deleted."""

    @abc.abstractmethod
    def sync_storage(self) -> None:
        """Make all committed batches durable. The log keeps their commands until then."""

    @abc.abstractmethod
    def query_scope(self) -> contextlib.AbstractContextManager[Any]:
        """Return the context of one query, which sees all committed batches and cannot write."""

    def quick_query(
        self, function: Callable[..., Any], arguments: Mapping[str, Any]
    ) -> Callable[[], Any] | None:
        """Return a shortcut for the query with this function, or None.

        The shortcut may run in any thread, also in that of the caller, and has no ``query_scope``.
        It reads the store that is open now, and ends within milliseconds. It returns the query's
        result as new objects, or None to let the query run as usual. It raises no errors.
        """
        return None

    def quick_view(self) -> contextlib.AbstractContextManager[Any]:
        """Return a context in which the shortcuts of this thread may share one transaction."""
        return contextlib.nullcontext()

    def setup_commands(self) -> list[bytes]:
        """Return the commands that the machine still needs, such as schema migrations.

        Each is proposed once all members can apply it, before other calls, and perhaps repeatedly.
        """
        return []

    def environment(self) -> str:
        """Return what must be equal on all members, such as the version of a library."""
        return ""

    def own_capabilities(self) -> list[str]:
        """Name what commands can use and another release may lack, such as SQL functions."""
        return []

    def needs_capability(self, method: str, arguments: Mapping[str, Any], capability: str) -> bool:
        """Return whether a command uses a capability that only some members have.

        Such a command is refused before it is logged. This member may be one that lacks it.
        """
        return False

    def problems(self) -> list[str]:
        """Return texts for ``NodeStatus.problems``."""
        return []
