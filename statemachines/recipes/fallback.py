"""Calls with arguments that the overrides of a subclass may lack."""

from __future__ import annotations

import time
import weakref
from typing import Any, Final

from consensus.calls.dispatcher import Dispatcher, Target
from consensus.calls.links import CallerLink
from consensus.calls.proxies import channel_of
from consensus.errors import InvalidCommand, OutcomeUnknown
from statemachines.timed import TimedMachine

RECHECK_S: Final = 5.0
"""Seconds after a refusal until the new arguments of a method are tried again."""

_refused: Final[weakref.WeakKeyDictionary[Dispatcher, dict[tuple[Target, str], float]]] = (
    weakref.WeakKeyDictionary()
)


def is_checked(proxy: object) -> bool:
    """Return whether the group refuses a call of this proxy that some member cannot apply.

    It cannot check calls through a session, nor those of a class with its own ``apply``.
    """
    channel = channel_of(proxy, "a recipe")[0]
    is_wrapped = isinstance(channel.dispatcher().route, CallerLink)
    return not is_wrapped and channel.machine.apply is TimedMachine.apply


async def call_newest(proxy: object, method: str, *args: Any, **new: Any) -> tuple[Any, bool]:
    """Call a command, without the ``new`` arguments if they are refused.

    Returns:
        its result, and whether it had the new arguments.
    """
    channel, call = channel_of(proxy, "a recipe")[0], getattr(proxy, method).aio
    refused, key = _refused.setdefault(channel.dispatcher(), {}), (channel.target, method)
    if not new or not is_checked(proxy) or time.monotonic() < refused.get(key, 0):
        return await call(*args), False
    try:
        return await call(*args, **new), True
    except (InvalidCommand, OutcomeUnknown) as error:
        # The refusal can follow an attempt without an answer. The recipes' calls may be repeated.
        if isinstance(error, OutcomeUnknown) and not isinstance(error.__cause__, InvalidCommand):
            raise
    result = await call(*args)
    refused[key] = time.monotonic() + RECHECK_S
    return result, False
