"""Background tasks are restarted and reported; essential ones stop the member."""

from __future__ import annotations

import asyncio

import pytest

from consensus.errors import DataDamaged, Stopped
from consensus.runtime.concurrency import supervisor
from consensus.runtime.concurrency.supervisor import TaskFailed, TaskSupervisor
from tests.logs import capture_logs
from tests.waiting import wait_until


@pytest.fixture(autouse=True)
def short_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervisor, "RESTART_MIN_S", 0.01)


async def test_a_failed_task_is_restarted_and_recovers() -> None:
    stopped: list[Exception] = []
    tasks = TaskSupervisor(stopped.append)
    runs = 0

    async def work() -> None:
        nonlocal runs
        runs += 1
        if runs < 4:
            raise ValueError("broken")
        await asyncio.Event().wait()

    with capture_logs() as logged:
        tasks.start("work", work, recovered_s=0.2)
        await wait_until(lambda: runs == 4)
        assert tasks.failing == ["work"]
        await wait_until(lambda: not tasks.failing)
    await tasks.stop()
    assert [entry["delay_s"] for entry in logged] == [0.01, 0.02, 0.04]
    assert str(logged[0]["exc_info"]) == "ValueError"
    assert (tasks.health["work"].failures, stopped) == (3, [])


async def test_the_member_stops_without_an_essential_task() -> None:
    stopped: list[Exception] = []
    tasks = TaskSupervisor(stopped.append)

    async def work() -> None:
        raise ValueError("broken")

    tasks.start("work", work, failures_max=3)
    await wait_until(lambda: bool(stopped))
    assert isinstance(stopped[0], TaskFailed)
    assert str(stopped[0]) == "the background task 'work' failed: ValueError: broken"
    assert (tasks.failing, tasks.health["work"].failures) == (["work"], 3)
    await tasks.stop()


async def test_the_member_stops_at_once_when_the_disk_fails() -> None:
    stopped: list[Exception] = []
    tasks = TaskSupervisor(stopped.append)

    async def work() -> None:
        raise DataDamaged("a page is gone")

    tasks.start("work", work)
    await wait_until(lambda: bool(stopped))
    assert isinstance(stopped[0], DataDamaged)
    await tasks.stop()


async def test_a_task_that_awaited_something_cancelled_is_restarted() -> None:
    tasks = TaskSupervisor(lambda error: None)
    runs = 0

    async def work() -> None:
        nonlocal runs
        runs += 1
        if runs == 1:
            waited: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            waited.cancel()
            await waited
        await asyncio.Event().wait()

    tasks.start("work", work)
    await wait_until(lambda: runs == 2)
    await tasks.stop()
    await tasks.stop()


async def test_a_finished_task_is_not_failing() -> None:
    tasks = TaskSupervisor(lambda error: None)
    done = asyncio.Event()

    async def work() -> None:
        done.set()

    tasks.start("work", work)
    await done.wait()
    assert tasks.failing == []
    await tasks.stop()


async def test_run_once_keeps_one_task_of_a_name_until_it_is_cancelled():
    tasks, events = TaskSupervisor(pytest.fail), []

    async def work():
        events.append("began")
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            events.append("cleaned up")

    tasks.run_once("work", work)
    tasks.run_once("work", work)
    await asyncio.sleep(0)
    tasks.cancel("other")
    assert events == ["began"]
    tasks.cancel("work")
    tasks.run_once("work", work)
    await asyncio.sleep(0)
    await tasks.stop()
    assert events == ["began", "began", "cleaned up", "cleaned up"]


@pytest.mark.parametrize(("error", "stops"), [(ValueError(), True), (Stopped(), False)])
async def test_run_once_passes_an_error_on_unchanged(error, stops):
    errors = []
    tasks = TaskSupervisor(errors.append)

    async def work():
        raise error

    tasks.run_once("work", work)
    await asyncio.sleep(0)
    await tasks.stop()
    assert errors == ([error] if stops else [])


async def test_a_stop_ends_a_task_that_has_missed_its_cancellation(monkeypatch):
    monkeypatch.setattr("consensus.runtime.concurrency.supervisor.CANCEL_AGAIN_S", 0.01)
    tasks, started, cancellations = TaskSupervisor(pytest.fail), asyncio.Event(), []

    async def work():
        started.set()
        while len(cancellations) < 2:
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError as error:
                cancellations.append(error)

    tasks.start("backups", work)
    await started.wait()
    await tasks.stop()
    assert len(cancellations) == 2
