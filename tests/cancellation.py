"""Cancels a coroutine at each of its suspensions."""

from __future__ import annotations

import asyncio
import itertools
import types
from collections.abc import Awaitable, Callable, Coroutine, Generator
from typing import Any

from tests.leftovers import nothing_left
from tests.waiting import wait_until

PATIENCE_S = 30.0


class _Cancellation:
    """Cancels the current task at one suspension of a coroutine.

    A late cancellation arrives when the awaited future already has its result, which is then lost.
    """

    def __init__(self, suspension: int, *, is_late: bool) -> None:
        self._suspension = suspension
        self._is_late = is_late
        self.place = ""

    async def run(self, work: Coroutine[Any, Any, object]) -> None:
        await self._drive(work)

    @types.coroutine
    def _drive(self, work: Coroutine[Any, Any, object]) -> Generator[Any, Any]:
        task = asyncio.current_task()
        step, value = work.send, None
        for suspension in itertools.count():
            try:
                awaited = step(value)
            except StopIteration:
                return
            if suspension == self._suspension:
                self.place = f"{suspension} (late: {self._is_late}) in {_stack_of(work)}"
                if self._is_late and awaited is not None:
                    awaited.add_done_callback(lambda _: task.cancel())  # before the task's callback
                else:
                    task.cancel()
            try:
                step, value = work.send, (yield awaited)
            except BaseException as error:
                step, value = work.throw, error


def _stack_of(work: Any) -> str:
    names = []
    while frame := getattr(work, "cr_frame", None):
        names.append(frame.f_code.co_qualname)
        work = work.cr_await
    return " > ".join(names)


async def cancel_at_each_suspension(
    use: Callable[[], Coroutine[Any, Any, object]],
    is_released: Callable[[], bool | Awaitable[bool]],
) -> None:
    """Fail if a cancellation of ``use()`` is lost, or leaves a task, an error or the resource."""
    async with nothing_left():
        for is_late in (False, True):
            for suspension in itertools.count():
                cancellation = _Cancellation(suspension, is_late=is_late)
                task = asyncio.create_task(cancellation.run(use()))
                await asyncio.wait([task], timeout=PATIENCE_S)
                place = cancellation.place
                assert task.done(), f"it hangs after a cancellation at {place}"
                if not task.cancelled():
                    task.result()
                    assert not place, f"a cancellation is lost at {place}"
                await wait_until(is_released, PATIENCE_S, f"a release after suspension {place}")
                if not place:
                    assert suspension, "it has no suspension"
                    break


async def turns(count: int) -> None:
    """Let the event loop make so many iterations."""
    for _ in range(count):
        await asyncio.sleep(0)
