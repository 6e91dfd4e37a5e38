"""Blocking calls for programs without asyncio.

The node runs on an event loop in its own thread. Python runs one thread at a time, so a busy
program slows down the node: servers should use ``Node``.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import cast

from consensus.calls.callers import BlockingCaller
from consensus.engine import Engine
from consensus.errors import Stopped
from consensus.hosting.runner import EngineProvider, Runner
from consensus.hosting.start.exposure import check_peer_port
from consensus.hosting.threaded import RunnerThread, ThreadedMember
from consensus.runtime.concurrency.starvation import check_switch_interval
from consensus.runtime.timeouts import READ_TIMEOUT_S
from consensus.statemachine import StateMachine


class SyncNode(ThreadedMember, BlockingCaller):
    """A ``Node`` with blocking calls::

        with SyncNode(Counter(), engine) as node:
            node.propose(Counter.encode("add", amount=5))
            print(node.query(Counter.encode("read")))

    Args:
        machine, skip_calls, checking: see ``Node``.
        engine: an engine, or a function that creates one. Pass a function if the node should keep
            running after ``rebuild``. Otherwise the node halts, and is rebuilt at its next startup.
        switch_interval_s: see ``Replica``.
    """

    def __init__(
        self,
        machine: StateMachine,
        engine: Engine | Callable[[], Engine],
        *,
        skip_calls: Sequence[str] = (),
        checking: bool = False,
        switch_interval_s: float | None = None,
    ) -> None:
        check_switch_interval(switch_interval_s)
        create = engine if callable(engine) else None
        first = create() if create else cast(Engine, engine)
        check_peer_port(first)
        runner = Runner(
            machine, EngineProvider(first, create), skip_calls=skip_calls, checking=checking
        )
        self._host = RunnerThread(runner, f"node {first.node_id}", switch_interval_s)
        # The dispatcher follows the runner to the node of the next start.
        self._caller = runner.node if create is None else self._host.dispatcher

    def start(self) -> None:
        """Start the node; see ``Node.start``."""
        self._started().start()

    def wait_leader(self, timeout_s: float = READ_TIMEOUT_S) -> str:
        """Return the leader's name as soon as one is known.

        Raises:
            TimeoutError: no leader is known after ``timeout_s`` seconds.
        """

        async def wait() -> str:
            async with asyncio.timeout(timeout_s):
                async for status in self._started().runner.node.watch_status():
                    if status.leader is not None:
                        return status.leader
            raise Stopped("the node was stopped")

        return self._started().thread.run(wait())
