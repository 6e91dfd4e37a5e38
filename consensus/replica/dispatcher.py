"""Passes commands from any thread to a node, and their results back, in batches.

Waking another thread and creating a task each cost more than replicating a command, so the commands
that arrive together share both.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections import defaultdict
from collections.abc import Iterable
from queue import SimpleQueue
from typing import Any

from consensus.errors import ConsensusError, OutcomeUnknown, ProposalDropped
from consensus.handle import propose_with_retries
from consensus.node.node import Node
from consensus.runtime.loopthread import LoopThread, check_may_block

Outcome = tuple[Any, BaseException | None]
"""The result of a command, or the error of its proposal."""
Waiter = asyncio.Future[Outcome] | SimpleQueue[Outcome]
Batch = list[tuple[bytes, Waiter]]


class Dispatcher:
    """Proposes commands to ``node``, which runs in ``thread``."""

    def __init__(self, node: Node, thread: LoopThread) -> None:
        self.node = node
        self.thread = thread
        self._lock = threading.Lock()
        self._batches: defaultdict[float, Batch] = defaultdict(list)  # by timeout
        self._tasks: set[asyncio.Task[None]] = set()
        self._closed = False
        self._woken = False
        self._waking_loops: set[asyncio.AbstractEventLoop] = set()

    def propose(self, command: bytes, timeout_s: float) -> Outcome:
        """Propose a checked command and wait for its outcome."""
        check_may_block(self.thread.loop)
        waiter: SimpleQueue[Outcome] = SimpleQueue()
        self._add(command, timeout_s, waiter)
        self._wake()
        return waiter.get()

    def propose_async(self, command: bytes, timeout_s: float) -> asyncio.Future[Outcome]:
        """Propose a checked command; return its outcome as a future of the running loop."""
        waiter: asyncio.Future[Outcome] = asyncio.Future()
        self._add(command, timeout_s, waiter)
        loop = waiter.get_loop()
        if loop not in self._waking_loops:  # once, after all callers of this iteration
            self._waking_loops.add(loop)
            loop.call_soon(self._wake, loop)
        return waiter

    async def close(self) -> None:
        """Refuse new commands and answer the waiting ones. The node must be stopped."""
        with self._lock:
            self._closed = True
        self._start_batches()
        await asyncio.gather(*self._tasks)

    def _add(self, command: bytes, timeout_s: float, waiter: Waiter) -> None:
        if self.thread.closed:  # before the lock, which a forked child may find locked
            raise self.thread.closed_error()
        with self._lock:
            if self._closed:
                raise self.thread.closed_error()
            self._batches[timeout_s].append((command, waiter))

    def _wake(self, loop: asyncio.AbstractEventLoop | None = None) -> None:
        if loop is not None:
            self._waking_loops.discard(loop)
        if not self._woken:
            self._woken = True
            with contextlib.suppress(RuntimeError):  # ``close`` has answered the commands
                self.thread.loop.call_soon_threadsafe(self._start_batches)

    def _start_batches(self) -> None:
        with self._lock:
            self._woken = False
            batches, self._batches = self._batches, defaultdict(list)
        for timeout_s, batch in batches.items():
            task = self.thread.loop.create_task(self._replicate(batch, timeout_s))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _replicate(self, batch: Batch, timeout_s: float) -> None:
        ends_s = self.thread.loop.time() + timeout_s
        outcomes = await self.node.propose_batch([command for command, _ in batch], timeout_s)
        finished: list[tuple[Waiter, Outcome]] = []
        retries = []
        left_s = ends_s - self.thread.loop.time()
        for (command, waiter), outcome in zip(batch, outcomes, strict=True):
            if not isinstance(outcome, ConsensusError):
                finished.append((waiter, (outcome.result, None)))
            elif isinstance(outcome, ProposalDropped) and left_s > 0:
                retries.append(self._retry(command, waiter, left_s))
            else:
                finished.append((waiter, (None, outcome)))
        _deliver(finished)
        if retries:
            await asyncio.gather(*retries)

    async def _retry(self, command: bytes, waiter: Waiter, timeout_s: float) -> None:
        outcome: Outcome = None, OutcomeUnknown("the member was stopped")
        try:
            outcome = await propose_with_retries(self.node, command, timeout_s), None
        except Exception as error:
            outcome = None, error
        finally:
            _deliver([(waiter, outcome)])


def _deliver(outcomes: Iterable[tuple[Waiter, Outcome]]) -> None:
    by_loop = defaultdict(list)
    for waiter, outcome in outcomes:
        if isinstance(waiter, SimpleQueue):
            waiter.put(outcome)
        else:
            by_loop[waiter.get_loop()].append((waiter, outcome))
    for loop, results in by_loop.items():
        with contextlib.suppress(RuntimeError):  # the caller's loop is closed
            loop.call_soon_threadsafe(_resolve, results)


def _resolve(results: list[tuple[asyncio.Future[Outcome], Outcome]]) -> None:
    for future, outcome in results:
        if not future.done():
            future.set_result(outcome)
