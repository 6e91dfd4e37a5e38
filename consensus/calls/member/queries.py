"""Takes the queries of other threads and event loops to the member of this process.

Passing a query between threads costs more than running it. So a blocking, serializable query runs
in its caller's thread if it can. Other queries that arrive together share one task and one
confirmation. A query that fails or takes long there continues in a task of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from consensus.calls.options import CallOptions
from consensus.calls.retries import Retry
from consensus.errors import ConsensusError, Halted, ReadFailed, Stopped
from consensus.machines.memory_queries import Answer, can_leave_loop
from consensus.machines.queries.threads import CHECK_S
from consensus.member.node import Node
from consensus.runtime.concurrency.portal import Job, Portal, TaskJob
from consensus.statemachine import PendingAnswer
from consensus.types import Consistency

if TYPE_CHECKING:
    from consensus.calls.member.link import NodeLink

REBUILDING: Final = "this member is being rebuilt"
BATCH_QUERIES_MAX: Final = 1000
PATIENCE_S: Final = 2 * CHECK_S
"""The queries of a batch get their own tasks if none of them is answered for this time."""
LENT_S_MAX: Final = 0.0012
"""The time for which callers run queries between two iterations of the member's event loop. While
commands are on their way, they run only one."""
SHORTCUT_LENT_S: Final = 0.000005
"""What a query of a machine on disk counts towards that time."""
WASTED_SHARE: Final = 0.05
"""The part of the time that attempts without an answer may take in the threads of callers."""

Read = Callable[[bytes, CallOptions, Retry | None], Coroutine[Any, Any, Any]]
"""Makes the attempts of one query."""
_DirectQuery = tuple[Callable[[], Answer], bool]
"""A query that its caller's thread can run while the event loop continues, and whether its machine
is in memory, so that it needs the guard's lock. A class would slow each such query measurably."""
_Kind = tuple[bool, float]
"""What the queries of a batch share: whether they are linearizable, and their timeout."""
_Batch = dict["PendingQuery", Any]
"""The unfinished queries, each with what the machine has returned for it."""


class PendingQuery(TaskJob):
    """A query on its way. ``request`` begins with the name of its machine."""

    writes = False

    def __init__(self, queries: MemberQueries, request: bytes, options: CallOptions) -> None:
        self.waiter = self.future = self.error = None  # as in ``TaskJob``, without a call
        self.interrupted = False
        self.portal = queries._portal
        self._queries = queries
        self.request = request
        self.options = options

    def start(self) -> None:
        self._queries.add(self)


class _Iteration(Job):
    """Lets the event loop run once. That costs a fraction of a query in the member's threads."""

    def __init__(self, portal: Portal) -> None:
        super().__init__()
        self._portal = portal

    def start(self) -> None:
        self._portal.finish([self])


class MemberQueries:
    """The queries to the node of ``link``, whose event loop is that of ``portal``."""

    def __init__(self, link: NodeLink, portal: Portal, read: Read) -> None:
        self._portal = portal
        self._link = link
        self._read = read
        self._open_batches: dict[_Kind, _Batch] = {}
        self._next_attempt_s = 0.0
        portal.runs_query = lambda: link.node.queries.guard.lock._is_owned()

    def addressed(self, target: tuple[str, bytes, bool], request: bytes) -> bytes:
        """Return a request with the name of its ``Target``."""
        name, prefix, is_default = target
        return request if is_default and name not in self._link.machines() else prefix + request

    def pending(self, request: bytes, options: CallOptions) -> PendingQuery:
        """Return a query that joins a batch when it is run."""
        return PendingQuery(self, request, options)

    def answer_here(self, request: bytes, timeout_s: float) -> Answer:
        """Return the answer to a serializable query from the calling thread, or nothing."""
        portal = self._portal
        turns = portal.turns
        began_s = monotonic()
        if turns is None or portal.is_forked or portal.closed or began_s < self._next_attempt_s:
            return ()
        node = self._link.node
        lent_s_max = 0 if node.has_proposals or self._portal.has_jobs else LENT_S_MAX
        lock = node.group.queries.guard.lock
        if lock._is_owned():  # a query calls a proxy
            return ()
        if turns.lent_s > lent_s_max > 0:
            self._portal.wait(_Iteration(self._portal))
            began_s = monotonic()

        def begin() -> _DirectQuery | None:
            # Commands do not take the lock, so it must be acquired while the loop pauses.
            if (query := self._direct_query(node, request, began_s, timeout_s)) is None:
                return None
            _, in_memory = query
            return query if not in_memory or lock.acquire(False) else None

        try:  # a KeyboardInterrupt can follow any call, also that of ``acquire``
            if (query := turns.borrow(lent_s_max, begin)) is None:
                return ()
            run, in_memory = query
            answer = run()
            if in_memory:
                lock.release()
        except BaseException:
            if lock._is_owned():
                lock.release()
            raise
        took_s = monotonic() - began_s
        if in_memory:
            turns.lent_s += took_s
        else:  # such a query does not delay commands, and SQLite gives up the GIL
            turns.lent_s += SHORTCUT_LENT_S
            if took_s > timeout_s:
                raise ReadFailed(f"the query did not end within {timeout_s:g} s")
        if answer:
            self._link.stats.queries.observe(took_s)
        else:
            self._next_attempt_s = began_s + took_s / WASTED_SHARE
        return answer

    def _direct_query(
        self, node: Node, request: bytes, began_s: float, timeout_s: float
    ) -> _DirectQuery | None:
        """Route a query while the event loop pauses; return None if it must run as usual."""
        try:
            if self._link.restarting or node is not self._link.node:
                return None
            node.check_serializable()
            adapter, request = node.group.machine.route_query(request)
            if not can_leave_loop(adapter):
                if (shortcut := adapter.shortcut(request)) is None:
                    return None
                return partial(_answer_from_disk, shortcut), False
        except ConsensusError:
            return None
        queries = node.group.queries
        # After an interrupt, nobody would remove the keys that a query has added to a defaultdict.
        if adapter.table.codec.classes.has_defaults or not queries.guard.is_open:
            return None
        return partial(queries.answer_here, adapter, request, began_s, timeout_s), True

    def add(self, query: PendingQuery) -> None:
        """Add a query to the batch that runs in the next iteration of the event loop."""
        options = query.options
        kind = options.consistency is Consistency.LINEARIZABLE, options.timeout_s
        batch = self._open_batches.get(kind)
        if batch is None and not self._portal.has_jobs:
            query.begin(self._read(query.request, options, None))
            return
        if batch is None or len(batch) >= BATCH_QUERIES_MAX:
            batch = self._open_batches[kind] = {}
            task = self._portal.spawn(self._answer(kind, batch, options))
            task.add_done_callback(partial(self._end, batch))
        batch[query] = None

    async def _answer(self, kind: _Kind, batch: _Batch, options: CallOptions) -> None:
        if self._open_batches.get(kind) is batch:
            del self._open_batches[kind]
        node, retry = self._link.node, Retry(options.timeout_s)
        try:
            if self._link.restarting:
                raise ReadFailed(REBUILDING)
            if options.consistency is Consistency.LINEARIZABLE:
                await node.read_index(retry.left_s)
            else:
                node.check_serializable()
        except Exception as error:
            for query in [*batch]:
                self._fail(batch, query, error, retry)
            return
        begin, ends_s = node.begin_query, retry.began_s + options.timeout_s
        for query in [*batch]:
            try:
                batch[query] = None if query.abandoned else begin(query.request, ends_s)
            except Exception as error:
                self._fail(batch, query, error, retry)
        node.queries.run()
        self._finish_answered(batch, retry)
        while batch and monotonic() + PATIENCE_S < ends_s:
            if isinstance(last := next(reversed(batch.values())), PendingAnswer):
                await asyncio.wait([last], timeout=PATIENCE_S)
            if not self._finish_answered(batch, retry):
                break
        while batch:
            query = next(iter(batch))
            answer = batch.pop(query)
            if task := query.begin(self._wait_for(query, node, answer, retry)):
                task.add_done_callback(partial(_cancel, answer))
            else:
                answer.cancel()

    def _finish_answered(self, batch: _Batch, retry: Retry) -> bool:
        """Remove the queries that have an answer from a batch; return whether there are any."""
        finished = []
        for query, answer in batch.items():
            if isinstance(answer, PendingAnswer):
                if not answer.done() or answer.exception():
                    continue
                query.result = answer.result()
            elif type(answer) is Future:
                continue
            else:
                query.result = answer
            finished.append(query)
        for query in finished:
            del batch[query]
        self._link.stats.queries.observe(monotonic() - retry.began_s, len(finished))
        self._portal.finish(finished)
        return bool(finished)

    def _fail(self, batch: _Batch, query: PendingQuery, error: Exception, retry: Retry) -> None:
        del batch[query]
        if _is_repeated(error, retry):
            query.begin(self._read(query.request, query.options, retry))
        else:
            query.error = error
            self._link.stats.queries.observe(monotonic() - retry.began_s)
            self._portal.finish([query])

    async def _wait_for(self, query: PendingQuery, node: Node, answer: Any, retry: Retry) -> Any:
        try:
            return await node.wait_for_answer(answer, retry.left_s)
        except Exception as error:
            if not _is_repeated(error, retry):
                raise
        finally:
            self._link.stats.queries.observe(monotonic() - retry.began_s)
        return await self._read(query.request, query.options, retry)

    def _end(self, batch: _Batch, task: asyncio.Task[None]) -> None:
        """Answer the callers of a batch whose task was cancelled."""
        for query, answer in batch.items():
            if isinstance(answer, PendingAnswer):
                answer.cancel()
            query.end(task)


def _answer_from_disk(shortcut: Callable[[], Any]) -> Answer:
    return () if (result := shortcut()) is None else (result,)


def _is_repeated(error: Exception, retry: Retry) -> bool:
    """A node that has ended may be replaced. If it is not, the repetition has the same error."""
    return isinstance(error, Halted | Stopped) or retry.allows(error)


def _cancel(answer: PendingAnswer | Future[Any], _: object) -> None:
    answer.cancel()
