"""A runner in a thread of its own, for programs that do not give it an event loop."""

from __future__ import annotations

import atexit
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from consensus.calls.dispatcher import Dispatcher
from consensus.hosting.runner import Runner
from consensus.runtime.loopthread import LoopThread
from consensus.runtime.starvation import watch_starvation

T = TypeVar("T")


class RunnerThread:
    """Starts and stops a runner from other threads. It takes no lock, for signal handlers."""

    def __init__(self, runner: Runner, name: str, switch_interval_s: float | None = None) -> None:
        self.runner = runner
        self.thread = LoopThread(name)
        self.dispatcher = Dispatcher(runner.link, self.thread)
        runner.background["starvation"] = partial(watch_starvation, switch_interval_s)

    def start(self) -> None:
        """Start the member, which runs until ``stop`` or the end of the program."""
        atexit.register(self.stop)
        try:
            self.thread.run(self.runner.start())
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        """Stop the member and its thread. Safe to call twice."""
        self.thread.close(self._stop())
        if self.thread.closed:
            atexit.unregister(self.stop)

    def read(self, function: Callable[[Runner], T]) -> T:
        """Call a function in the member's thread."""

        async def call() -> T:
            return function(self.runner)

        return self.thread.run(call())

    async def _stop(self) -> None:
        try:
            await self.runner.stop()
        finally:
            await self.dispatcher.close()
