"""Runs the steps of the protocol, blocking or in asyncio.

The protocol is a generator that yields requests. It receives each answer, or an exception.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import time
import traceback
from collections.abc import Generator, Iterable
from concurrent import futures
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from consensus import with_options
from consensus.errors import ConsensusError, Refused
from statemachines.sqlite.database import Database
from statemachines.sqlite.dbapi.cleanup import Cleanup, cleanup_of
from statemachines.sqlite.dbapi.errors import translated

T = TypeVar("T")

_RELEASES: Final = ("unlock", "end_read")
"""These calls have no answer and can be repeated, so they can be made in the background."""


class Call(NamedTuple):
    """Calls ``Database.transaction_<method>``.

    Args:
        is_local: the query may be answered without asking a majority.
        timeout_s: if it is not that of the connection.
    """

    method: str
    arguments: tuple[Any, ...]
    is_local: bool = False
    timeout_s: float | None = None


class Wait(NamedTuple):
    """Waits until a ticket no longer waits for the lease; the answer is its status.

    Args:
        after: the ticket cannot have the lease before this future is done. If its result is
            the ticket, the ticket has the lease.
    """

    ticket: str
    timeout_s: float
    after: futures.Future[str | None] | None


Steps = Generator[Call | Wait, Any, T]


class State(Protocol):
    """What a connection holds on the members; see ``Session``."""

    @property
    def ticket(self) -> str | None: ...

    def release(self, reason: str) -> Steps[None]: ...


class Calls:
    """Makes the calls of one connection, for one thread or task after another.

    Steps that are interrupted, as by a cancellation, release the connection's lease. A forked child
    forgets the lease and the snapshot of its parent, and never releases them.
    """

    def __init__(self, database: Database, name: str | None, state: State) -> None:
        self._name = name
        self._state = state
        self._proxies: dict[tuple[bool, float | None], Database] = {(False, None): database}
        self._process = os.getpid()
        self._thread_lock = threading.RLock()  # a signal handler may close the connection
        self._task_lock = asyncio.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._cleanup: Cleanup | None = None

    def run(self, steps: Steps[T]) -> T:
        """Return the result of the steps."""
        self._check_process()
        with self._thread_lock, contextlib.closing(steps):
            resume: Any = steps.send
            value: Any = None
            while True:
                try:
                    request = resume(value)
                except StopIteration as end:
                    result: T = end.value
                    return result
                finally:
                    value = None  # an exception in a cycle would keep a dropped connection
                try:
                    if isinstance(request, Wait):
                        resume, value = steps.send, self._wait(request)
                    else:
                        resume, value = steps.send, self._call(request)
                except (ConsensusError, Refused) as error:
                    resume, value = steps.throw, self._translated(error, request)
                except BaseException:
                    self._note_interrupt(request)
                    raise

    async def run_async(self, steps: Steps[T]) -> T:
        """Like ``run``, without blocking the event loop."""
        self._check_process()
        if (loop := asyncio.get_running_loop()) is not self._loop:
            self._loop, self._task_lock = loop, asyncio.Lock()
        async with self._task_lock:
            with contextlib.closing(steps):
                return await self._run_async(steps)

    def send_later(self, steps: Iterable[Call | Wait]) -> None:
        """Make calls that need no answer in the background. Any thread and finalizer may do so."""
        self._check_process()
        calls = [call for call in steps if isinstance(call, Call)]
        if calls and self._cleanup is not None:
            self._cleanup.start(lambda: self._send(calls))

    async def leave_queue(self) -> None:
        """Free the other writers. The transaction finds out at its next call."""
        if (ticket := self._state.ticket) is not None:
            await self._send([Call("unlock", (ticket,))])

    async def _run_async(self, steps: Steps[T]) -> T:
        resume: Any = steps.send
        value: Any = None
        while True:
            try:
                request = resume(value)
            except StopIteration as end:
                result: T = end.value
                return result
            finally:
                value = None
            try:
                if isinstance(request, Wait):
                    resume, value = steps.send, await self._wait_async(request)
                else:
                    self._prepare_cleanup(request)
                    method = self._method(request).aio
                    resume, value = steps.send, await method(*request.arguments)
            except (ConsensusError, Refused) as error:
                resume, value = steps.throw, self._translated(error, request)
            except BaseException:
                self._note_interrupt(request)
                raise

    def _call(self, call: Call) -> Any:
        self._prepare_cleanup(call)
        try:
            return self._method(call)(*call.arguments)
        except RuntimeError:
            # The garbage collector makes a pool roll back in any thread, also in one of Raftyard's.
            if call.method not in _RELEASES:
                raise
            return self.send_later([call])

    async def _send(self, calls: list[Call]) -> None:
        for call in calls:
            with contextlib.suppress(ConsensusError, Refused):  # leases and snapshots expire
                await self._method(call).aio(*call.arguments)

    def _prepare_cleanup(self, call: Call) -> None:
        if self._cleanup is None or call.method == "lock":  # a client may have a new event loop
            self._cleanup = cleanup_of(self._proxies[False, None])
            self._cleanup.add(self)

    def _note_interrupt(self, request: Call | Wait) -> None:
        if isinstance(request, Call) and request.method in _RELEASES:
            self.send_later([request])
        self.send_later(self._state.release("a statement was interrupted"))

    def _check_process(self) -> None:
        if (process := os.getpid()) != self._process:
            self._process, self._thread_lock, self._cleanup = process, threading.RLock(), None
            list(self._state.release("it belongs to the process from which this one was forked"))

    def _method(self, call: Call) -> Any:
        if (kind := (call.is_local, call.timeout_s)) not in self._proxies:
            self._proxies[kind] = with_options(
                self._proxies[False, None],
                consistency="serializable" if call.is_local else None,
                timeout_s=call.timeout_s,
            )
        return getattr(self._proxies[kind], f"transaction_{call.method}")

    def _watch(self, wait: Wait) -> Any:
        return contextlib.closing(self._method(Call("turn", (), is_local=True)).watch(wait.ticket))

    def _wait(self, wait: Wait) -> str:
        status, ends_s = "waiting", time.monotonic() + wait.timeout_s
        if wait.after and not futures.wait([wait.after], wait.timeout_s).done:
            return status
        if wait.after and wait.after.result() == wait.ticket:
            return "granted"
        with self._watch(wait) as stream, contextlib.suppress(TimeoutError):
            while status == "waiting":
                status = stream.get(max(0.0, ends_s - time.monotonic()))
        return status

    async def _wait_async(self, wait: Wait) -> str:
        status, ends_s = "waiting", time.monotonic() + wait.timeout_s
        if wait.after:
            done, _ = await asyncio.wait([asyncio.wrap_future(wait.after)], timeout=wait.timeout_s)
            if not done:
                return status
        if wait.after and wait.after.result() == wait.ticket:
            return "granted"
        with self._watch(wait) as stream, contextlib.suppress(TimeoutError):
            while status == "waiting":
                status = await stream.get_async(max(0.0, ends_s - time.monotonic()))
        return status

    def _translated(self, error: ConsensusError | Refused, request: Call | Wait) -> Exception:
        traceback.clear_frames(error.__traceback__)  # their cycles would keep a dropped connection
        commits = isinstance(request, Call) and request.method in ("commit", "autocommit")
        return translated(error, self._name, commits=commits)
