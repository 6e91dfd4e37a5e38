"""Finds what a test leaves in its event loop: running tasks, and errors that nobody has handled."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import traceback
from collections.abc import AsyncIterator
from typing import Any

import pytest

# A task may still have to notice that its connection was closed, also on an overloaded host.
GRACE_S = 10.0


@contextlib.asynccontextmanager
async def nothing_left(grace_s: float = GRACE_S) -> AsyncIterator[None]:
    """Fail if a task of the block outlives it, or if the loop's exception handler is called.

    A test that expects such an error sets its own handler.
    """
    loop = asyncio.get_running_loop()
    findings: list[str] = []
    former_handler = loop.get_exception_handler()
    former_tasks = asyncio.all_tasks()

    def note_error(_: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if not _concerns_another_loop(context):
            findings.append(_describe_error(context))

    loop.set_exception_handler(note_error)
    try:
        yield
        findings += await _remaining_tasks(former_tasks, grace_s)
        gc.collect()  # a future reports an exception that nobody has read when it is collected
    finally:
        loop.set_exception_handler(former_handler)
    if findings:
        pytest.fail("\n".join(findings), pytrace=False)


async def _remaining_tasks(former_tasks: set[asyncio.Task[Any]], grace_s: float) -> list[str]:
    loop = asyncio.get_running_loop()
    deadline = loop.time() + grace_s
    while tasks := asyncio.all_tasks() - former_tasks - {asyncio.current_task()}:
        if loop.time() >= deadline:
            break
        await asyncio.wait(tasks, timeout=deadline - loop.time())
    return [f"a task was left running; cancel and await it: {task!r}" for task in tasks]


def _concerns_another_loop(context: dict[str, Any]) -> bool:
    """gRPC has one queue of events for all loops of a process, and wakes them through one socket.

    grpcio 1.76 raises if another loop has read that socket first, or if the loop of an event is
    closed. The running loop loses no event in either case.
    """
    if "PollerCompletionQueue._handle_events" not in context["message"]:
        return False
    error = context.get("exception")
    return isinstance(error, BlockingIOError) or str(error) == "Event loop is closed"


def _describe_error(context: dict[str, Any]) -> str:
    error = context.get("exception")
    details = "".join(traceback.format_exception(error)) if error else context.get("task", "")
    return f"the loop's exception handler was called: {context['message']}\n{details}"
