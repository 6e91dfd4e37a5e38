"""Blocking calls for programs without asyncio.

The node runs on an event loop in its own thread. Python runs one thread at a time, so a busy
program slows down the node: servers should use ``Node``.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Sequence
from typing import Any, Self, TypeVar

from consensus.engine import Engine
from consensus.errors import Stopped
from consensus.node.node import PROPOSE_TIMEOUT_S, READ_TIMEOUT_S, Node
from consensus.runtime.loopthread import JOIN_TIMEOUT_S as JOIN_TIMEOUT_S
from consensus.runtime.loopthread import LoopThread
from consensus.statemachine import StateMachine
from consensus.types import Applied, Caller, Consistency, NodeStatus

Result = TypeVar("Result")


class BlockingCaller:
    """Blocking calls to an object whose methods are coroutines.

    Args:
        caller: the object.
        name: name of the thread that runs the event loop.
    """

    def __init__(self, caller: Caller, name: str) -> None:
        self._caller = caller
        self._loop_thread = LoopThread(name)

    @property
    def _thread(self) -> LoopThread:
        return self._loop_thread

    def propose(self, command: bytes, timeout_s: float = PROPOSE_TIMEOUT_S) -> Applied:
        """Replicate a command and return its result; see ``Node.propose``."""
        return self._run(self._caller.propose(command, timeout_s))

    def query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
    ) -> Any:
        """Return the answer to a read-only request; see ``Node.query``."""
        return self._run(self._caller.query(request, consistency, timeout_s))

    def _run(self, call: Coroutine[Any, Any, Result]) -> Result:
        return self._thread.run(call)


class AwaitableCaller:
    """The methods of a ``BlockingCaller`` as coroutines, for any event loop."""

    def __init__(self, blocking: BlockingCaller) -> None:
        self._blocking = blocking

    async def propose(self, command: bytes, timeout_s: float = PROPOSE_TIMEOUT_S) -> Applied:
        return await self._run(self._blocking._caller.propose(command, timeout_s))

    async def query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
    ) -> Any:
        return await self._run(self._blocking._caller.query(request, consistency, timeout_s))

    def _run(self, call: Coroutine[Any, Any, Result]) -> asyncio.Future[Result]:
        return asyncio.wrap_future(self._blocking._thread.submit(call))


class SyncNode(BlockingCaller):
    """A ``Node`` with blocking calls::

        with SyncNode(Counter(), engine) as node:
            node.propose(Counter.encode("add", amount=5))
            print(node.query(Counter.encode("read")))

    Args:
        machine, engine, skip_calls: see ``Node``.
    """

    def __init__(
        self, machine: StateMachine, engine: Engine, *, skip_calls: Sequence[str] = ()
    ) -> None:
        self._node = Node(machine, engine, skip_calls=skip_calls)
        super().__init__(self._node, f"node {engine.node_id}")

    def start(self) -> None:
        """Start the node; see ``Node.start``."""
        try:
            self._run(self._node.start())
        except BaseException:
            self._thread.close()
            raise

    def stop(self) -> None:
        """Stop the node and its thread. Safe to call twice."""
        if not self._thread.closed:
            self._run(self._node.stop())
            self._thread.close()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.stop()

    def status(self) -> NodeStatus:
        """Return the status of the node and its group."""

        async def status() -> NodeStatus:
            return self._node.status()

        return self._run(status())

    def wait_leader(self, timeout_s: float = READ_TIMEOUT_S) -> str:
        """Return the leader's name as soon as one is known.

        Raises:
            TimeoutError: none is known after ``timeout_s`` seconds.
        """

        async def wait() -> str:
            async with asyncio.timeout(timeout_s):
                async for status in self._node.watch_status():
                    if status.leader is not None:
                        return status.leader
            raise Stopped("the node was stopped")

        return self._run(wait())
