"""A client process that leaves a slow request open, and records its late answer.

A program's error paths often run only after its own timeout. A client that closed the connection
before would never see, for example, that the program acknowledges a write that has failed.
"""

from __future__ import annotations

import asyncio
import inspect
from collections import defaultdict
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from random import Random
from typing import Any, Final

from chaos.history.format import Operation, Outcome
from chaos.workloads.base import NoAnswer, Process, Send, Workload, WorkloadFailed
from chaos.workloads.error_paths import ErrorPaths
from consensus.runtime.concurrency.tasks import cancel_and_wait

THREADS_MAX: Final = 128

_request_client: Final[ContextVar[Any]] = ContextVar("request_client", default=None)
"""The client of the request that the running task sends."""


def enlarge_thread_pool() -> None:
    """Keep threads free for faults, although open requests may block in ``asyncio.to_thread``."""
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(THREADS_MAX))


class OwnApiProcess(Process[Any]):
    """Sends each request in its own task, and waits ``timeout_s`` for that task.

    An open request keeps its client and its process number. The process continues with new ones.

    Args:
        connect: returns a client for an address and a timeout.
    """

    def __init__(
        self,
        workload: Workload[Any],
        slot: int,
        rng: Random,
        member: str,
        timeout_s: float,
        *,
        paths: ErrorPaths,
        connect: Callable[[str, float], Awaitable[Any]],
    ) -> None:
        super().__init__(workload, slot, rng, member, timeout_s)
        self._paths = paths
        self._connect = connect
        self._is_final = workload.stopping.is_set()
        self._limit_s = timeout_s if self._is_final else max(timeout_s, paths.answer_within_s)
        self._connects_once = inspect.iscoroutinefunction(workload.connect)
        self._idle_clients: defaultdict[str, list[Any]] = defaultdict(list)
        self._requests: set[asyncio.Task[None]] = set()

    @property
    def client(self) -> Any:
        if (client := _request_client.get()) is not None:
            return client
        if self._connects_once:
            raise WorkloadFailed("connect is a coroutine, so use process.client only inside send")
        self.ensure_member()
        idle = self._idle_clients[self.member]
        if not idle:
            address = self._workload.setting.addresses[self.member]
            idle.append(self._workload.connect(address, self._limit_s))
        return idle[-1]

    async def close(self) -> None:
        """Wait for the open requests, unless the run has failed, and close all clients."""
        task = asyncio.current_task()
        is_cancelled = task is not None and task.cancelling()
        try:
            if self._workload.stopping.is_set() and not is_cancelled:
                await asyncio.gather(*self._requests)
        finally:
            await cancel_and_wait(*self._requests)
            for clients in self._idle_clients.values():
                while clients:
                    await self._workload.disconnect(clients.pop())

    async def _complete(self, operation: Operation, send: Send) -> None:
        address = self._workload.setting.addresses[operation.node]
        self._paths.sent(operation)
        request = asyncio.create_task(self._request(operation, send, address))
        self._requests.add(request)
        await asyncio.wait([request], timeout=None if self._is_final else self.timeout_s)
        if not request.done():
            self._paths.left_open(operation)
        for ended in [task for task in self._requests if task.done()]:
            self._requests.remove(ended)
            ended.result()  # It raises a mistake of the workload.

    async def _request(self, operation: Operation, send: Send, address: str) -> None:
        idle = self._idle_clients[operation.node]
        limit = asyncio.timeout(self._limit_s)

        async def connect_and_send(_: Operation) -> None:
            try:
                async with limit:
                    client = idle.pop() if idle else await self._connect(address, self._limit_s)
                    _request_client.set(client)
                    await self._paths.wait_if_held(operation)
                    await send(operation)
            except TimeoutError:
                if not limit.expired():
                    raise
                raise NoAnswer(f"no answer in {self._limit_s:g} s") from None

        try:
            await super()._complete(operation, connect_and_send)
        finally:
            self._paths.ended(operation, has_expired=limit.expired())
            await self._release_client(operation)

    async def _release_client(self, operation: Operation) -> None:
        client = _request_client.get()
        if client is None:
            return
        has_failed = operation.outcome is not Outcome.OK and not operation.refused
        if has_failed and self._connects_once:
            # Such a client is usually one connection, which a fault has broken for good.
            await self._workload.disconnect(client)
        else:
            self._idle_clients[operation.node].insert(0, client)
