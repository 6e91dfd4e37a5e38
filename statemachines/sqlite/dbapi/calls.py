"""Runs the steps of the protocol, blocking or in asyncio.

The protocol is a generator that yields requests. It receives each answer, or an exception.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Generator
from concurrent import futures
from typing import Any, NamedTuple, TypeVar

from consensus import with_options
from consensus.errors import ConsensusError, Refused
from statemachines.sqlite.database import Database
from statemachines.sqlite.dbapi.errors import translated

T = TypeVar("T")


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


class Calls:
    """Makes the calls of one connection."""

    def __init__(self, database: Database, name: str | None) -> None:
        self._name = name
        self._proxies: dict[tuple[bool, float | None], Database] = {(False, None): database}

    def run(self, steps: Steps[T]) -> T:
        """Return the result of the steps."""
        with contextlib.closing(steps):
            resume: Any = steps.send
            value: Any = None
            while True:
                try:
                    request = resume(value)
                except StopIteration as end:
                    result: T = end.value
                    return result
                try:
                    if isinstance(request, Wait):
                        resume, value = steps.send, self._wait(request)
                    else:
                        resume, value = steps.send, self._method(request)(*request.arguments)
                except (ConsensusError, Refused) as error:
                    resume, value = steps.throw, self._translated(error, request)

    async def run_async(self, steps: Steps[T]) -> T:
        """Like ``run``, without blocking the event loop."""
        with contextlib.closing(steps):
            resume: Any = steps.send
            value: Any = None
            while True:
                try:
                    request = resume(value)
                except StopIteration as end:
                    result: T = end.value
                    return result
                try:
                    if isinstance(request, Wait):
                        resume, value = steps.send, await self._wait_async(request)
                    else:
                        method = self._method(request).aio
                        resume, value = steps.send, await method(*request.arguments)
                except (ConsensusError, Refused) as error:
                    resume, value = steps.throw, self._translated(error, request)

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
        commits = isinstance(request, Call) and request.method in ("commit", "autocommit")
        return translated(error, self._name, commits=commits)
