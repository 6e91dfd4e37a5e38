"""Asks all endpoints at once, without waiting long for a member that is dead or frozen.

A frozen member looks like a distant one. So a survey waits for the first answer as long as its
caller allows, and takes from that answer how slow the group may be: the time that the answer has
taken, and the election timeout, which covers several round trips to the most distant member.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

from consensus.client.failures import TIMEOUT, explain
from consensus.runtime.concurrency.tasks import cancel_and_wait

Answer = dict[str, Any]
"""A response as JSON, or ``{"error": text, "reason": ...}``; see ``Failure``."""

PATIENCE_S: Final = 2.0
"""Seconds for the other members after the first answer, at an election timeout of one second."""
_WAIT_S_MAX: Final = 24 * 3600.0
"""Some event loops refuse an infinite timeout."""


async def survey(
    ask: Callable[[str], Coroutine[Any, Any, Answer]], endpoints: Sequence[str], patience_s: float
) -> dict[str, Answer]:
    """Return the answer of each endpoint.

    Args:
        ask: returns the answer of one endpoint within the caller's timeout.
        patience_s: see ``PATIENCE_S``.
    """
    began_s = time.monotonic()
    tasks = {endpoint: asyncio.create_task(ask(endpoint)) for endpoint in dict.fromkeys(endpoints)}
    pending = set(tasks.values())
    try:
        while pending:
            done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
            answers = [task.result() for task in done if "error" not in task.result()]
            if answers and pending:
                scale = max(1.0, answers[0].get("election_timeout_s", 0))
                timeout_s = max(patience_s * scale, time.monotonic() - began_s)
                _, pending = await asyncio.wait(pending, timeout=min(timeout_s, _WAIT_S_MAX))
                break
    finally:
        await cancel_and_wait(*tasks.values())
    return {
        endpoint: explain(TIMEOUT, endpoint).answer(endpoint) if task in pending else task.result()
        for endpoint, task in tasks.items()
    }
