"""Runs background tasks, and restarts those that fail."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from typing import Any, Final

import attrs

from consensus.errors import ConsensusError, Stopped, StorageError
from consensus.runtime.logs import get_logger
from consensus.runtime.system.shortage import is_shortage

log = get_logger("consensus.runtime.supervisor")

RESTART_MIN_S: Final = 1.0
RESTART_MAX_S: Final = 60.0
"""Delays before a failed task is restarted; doubled with each failure in a row."""

RECOVERED_S: Final = 10.0  # after running for so long, a task is not considered failing any more

CANCEL_AGAIN_S: Final = 10.0
"""The time that a cancelled task has for its cleanup."""

Work = Callable[[], Awaitable[None]]


class TaskFailed(ConsensusError):
    """An essential background task has failed too often."""


@attrs.define(slots=True)
class TaskHealth:
    """Number of a task's failures: all, and those in a row, which is 0 after it has recovered."""

    failures: int = 0
    failures_in_a_row: int = 0


@attrs.define(eq=False)
class TaskSupervisor:
    """Runs the background tasks of one member in the running event loop.

    Args:
        stop_member: called with the error if the disk fails (``StorageError``), if an essential
            task fails too often, or if a task of ``run_once`` fails.
    """

    _stop_member: Callable[[Exception], None]
    _tasks: dict[asyncio.Task[None], str | None] = attrs.field(factory=dict, init=False)
    """The unfinished tasks with their names; None for a task that was cancelled."""
    _health: dict[str, TaskHealth] = attrs.field(factory=dict, init=False)

    @property
    def health(self) -> Mapping[str, TaskHealth]:
        return self._health

    @property
    def failing(self) -> list[str]:
        """Names of the tasks that have failed and not recovered."""
        return [name for name, health in self._health.items() if health.failures_in_a_row]

    def start(
        self,
        name: str,
        work: Work,
        *,
        failures_max: int | None = None,
        recovered_s: float = RECOVERED_S,
    ) -> None:
        """Run ``work()`` until it returns, and again after a delay when it raises.

        Args:
            name: for the log and metrics.
            failures_max: number of failures in a row after which the member stops; None: it never
                does.
            recovered_s: time in seconds after which the task counts as recovered.
        """
        health = self._health.setdefault(name, TaskHealth())
        self._add(name, self._run(name, work, health, failures_max, recovered_s))

    def run_once(self, name: str, work: Work) -> None:
        """Run ``work()`` without restarts, unless a task with this name runs and is not cancelled.

        Each exception but ``Stopped`` goes to ``stop_member``.
        """

        async def run() -> None:
            try:
                await work()
            except Stopped:
                pass
            except Exception as error:
                self._stop_member(error)

        if all(task.done() for task, each in self._tasks.items() if each == name):
            self._add(name, run())

    def cancel(self, name: str | None = None) -> None:
        """Cancel the tasks with this name, or all tasks. ``stop`` also waits for them."""
        for task, each in self._tasks.items():
            if each is not None and name in (None, each):
                self._tasks[task] = None  # a second cancellation would interrupt its cleanup
                task.cancel()

    async def stop(self) -> None:
        """Cancel all tasks, and wait for their end.

        A task misses a cancellation if an error of its cleanup replaces the ``CancelledError``. So
        the cancellation is repeated.
        """
        self.cancel()
        running = set(self._tasks)
        while running:
            _, running = await asyncio.wait(running, timeout=CANCEL_AGAIN_S)
            for task in running:
                log.warning("a background task continues after a stop", task=task.get_name())
                task.cancel()

    def _add(self, name: str, running: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(running, name=name)
        self._tasks[task] = name
        task.add_done_callback(self._tasks.pop)

    async def _run(
        self,
        name: str,
        work: Work,
        health: TaskHealth,
        failures_max: int | None,
        recovered_s: float,
    ) -> None:
        while (error := await _attempt(work, health, recovered_s)) is not None:
            if is_shortage(error):  # the status reports that, and it passes
                await asyncio.sleep(RESTART_MIN_S)
                continue
            health.failures += 1
            health.failures_in_a_row += 1
            if isinstance(error, StorageError):
                self._stop_member(error)
                return
            if failures_max is not None and health.failures_in_a_row >= failures_max:
                log.error("a background task failed", task=name, exc_info=error)
                reason = f"{type(error).__name__}: {error}"
                self._stop_member(TaskFailed(f"the background task {name!r} failed: {reason}"))
                return
            delay_s = min(RESTART_MIN_S * 2 ** (health.failures_in_a_row - 1), RESTART_MAX_S)
            log.error(
                "a background task failed and will be restarted",
                task=name,
                delay_s=delay_s,
                exc_info=error,
            )
            await asyncio.sleep(delay_s)


async def _attempt(work: Work, health: TaskHealth, recovered_s: float) -> Exception | None:
    """Run ``work()``; return the exception that it raised."""

    def recovered() -> None:
        health.failures_in_a_row = 0

    timer = asyncio.get_running_loop().call_later(recovered_s, recovered)
    try:
        await work()
    except asyncio.CancelledError as error:
        task = asyncio.current_task()
        if task is None or task.cancelling():
            raise
        # An awaited future was cancelled, not this task.
        return TaskFailed(f"something that it waited for was cancelled: {error!r}")
    except Exception as error:
        return error
    finally:
        timer.cancel()
    recovered()
    return None
