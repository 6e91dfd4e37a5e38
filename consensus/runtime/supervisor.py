"""Runs background tasks, and restarts those that fail."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

import attrs

from consensus.errors import ConsensusError, StorageError
from consensus.runtime.logs import get_logger

log = get_logger(__name__)

RESTART_MIN_S: Final = 1.0
RESTART_MAX_S: Final = 60.0
"""Delays before a failed task is restarted; doubled with each failure in a row."""

RECOVERED_S: Final = 10.0  # after running for so long, a task is not considered failing any more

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
        stop_member: called with the error if the disk fails (``StorageError``), or if an essential
            task fails too often.
    """

    _stop_member: Callable[[Exception], None]
    _tasks: list[asyncio.Task[None]] = attrs.field(factory=list, init=False)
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
        running = self._run(name, work, health, failures_max, recovered_s)
        self._tasks.append(asyncio.create_task(running, name=name))

    async def stop(self) -> None:
        tasks, self._tasks = self._tasks, []
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _run(
        self,
        name: str,
        work: Work,
        health: TaskHealth,
        failures_max: int | None,
        recovered_s: float,
    ) -> None:
        while (error := await _run_once(work, health, recovered_s)) is not None:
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


async def _run_once(work: Work, health: TaskHealth, recovered_s: float) -> Exception | None:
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
