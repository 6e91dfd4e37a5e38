"""What recipes do while commands cannot run: they log that once, and do not delay a stop."""

from __future__ import annotations

import asyncio
import math
import time
import weakref
from typing import Any, Final

from consensus.calls.dispatcher import Dispatcher
from consensus.calls.proxies import channel_of
from consensus.runtime.concurrency.threads import Flag
from statemachines.recipes.leases import ANSWER_S, RETRY_S, until

QUIET_S: Final = 120.0
"""A failure belongs to the outage of the previous one unless so many seconds lie between them."""

_stalled: Final[weakref.WeakSet[Dispatcher]] = weakref.WeakSet()
"""The replicas and clients that have a call for which ``wait_briefly`` has waited in vain."""


class Outage:
    """Tells the first failure of an outage from the further ones."""

    def __init__(self) -> None:
        self._failed_s = -math.inf

    def begins(self) -> bool:
        """Record a failure; return whether it is the first, which the recipe logs."""
        previous_s, self._failed_s = self._failed_s, time.monotonic()
        return self._failed_s - previous_s > QUIET_S


def awaits_rollout(proxy: object) -> bool:
    """Return whether a proxy's calls time out because its own member's program is not active."""
    return channel_of(proxy, "a recipe")[0].dispatcher().route.awaits_rollout


async def wait_briefly(proxy: object, call: asyncio.Task[Any], stop: Flag | None = None) -> bool:
    """Wait for one of the last calls of a recipe; return whether it has ended. It is not cancelled.

    The grant expires without the call, so the group gets only ``ANSWER_S``. Recipes that a program
    leaves in turn share that time, and omit it while their own member awaits a switch.

    Args:
        stop: the time counts only from when this flag is set.
    """
    call.add_done_callback(lambda _: call.cancelled() or call.exception())  # nobody may ask later
    await asyncio.wait([call], timeout=RETRY_S)
    if stop is not None and not call.done():
        await until(stop.wait_async(), asyncio.wait([call]))
    if call.done():
        return True
    dispatcher = channel_of(proxy, "a recipe")[0].dispatcher()
    if not (dispatcher in _stalled or dispatcher.route.awaits_switch):
        await asyncio.wait([call], timeout=ANSWER_S)
        if not call.done():
            _stalled.add(dispatcher)
            call.add_done_callback(lambda _: _stalled.discard(dispatcher))
    return call.done()
