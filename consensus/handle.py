"""Calls the methods of a replicated ``MethodMachine``."""

from __future__ import annotations

import asyncio
import functools
import time
from collections.abc import Awaitable, Callable
from typing import Any, Final

from consensus.errors import ProposalDropped
from consensus.machines.results import raise_error
from consensus.machines.signatures import Method
from consensus.methods import MethodMachine
from consensus.node.node import PROPOSE_TIMEOUT_S
from consensus.sync import AwaitableCaller, BlockingCaller
from consensus.types import Caller, Consistency

RETRY_S: Final = 0.02
"""Seconds before a dropped command is proposed again."""


class Handle:
    """The commands and queries of a replicated machine as coroutines, without static types.

    Arguments arrive as described in ``MethodMachine.encode``. See ``proxy`` for typed and blocking
    calls.

    Example::

        counter = Handle(node, Counter)
        await counter.add(amount=5)
        await counter.read()

    A command that was certainly not applied is proposed again until ``timeout_s`` has passed.

    Args:
        caller: a ``Node``, ``Client``, ``Session``, ``SyncNode`` or ``SyncClient``.
        machine: the machine's class.
        consistency: consistency of queries.
        timeout_s: how long a call may take with all retries, in seconds.

    Raises (by each method, besides the errors of ``Node.propose`` and ``Node.query``):
        AttributeError: the machine has no such command or query.
        TypeError: the arguments do not match the method, or have an unsupported type.
        Refused: the command or query was refused; the message says why.
        CommandFailed: the command raised an exception; what it had changed before remains.
    """

    def __init__(
        self,
        caller: Caller | BlockingCaller,
        machine: type[MethodMachine],
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = PROPOSE_TIMEOUT_S,
    ) -> None:
        self._caller: Caller = (
            AwaitableCaller(caller) if isinstance(caller, BlockingCaller) else caller
        )
        self._machine = machine
        self._consistency = consistency
        self._timeout_s = timeout_s

    def __getattr__(self, method: str) -> Callable[..., Awaitable[Any]]:
        found = self._machine._methods.get(method)
        if found is None:
            raise AttributeError(f"{self._machine.__name__} has no command or query {method!r}")
        return functools.partial(self._call, found)

    async def _call(self, method: Method, /, *args: Any, **named: Any) -> Any:
        request = self._machine.encode(method.name, **method.name_arguments(args, named))
        if method.mark.kind == "query":
            result = await self._caller.query(request, self._consistency, self._timeout_s)
        else:
            result = await propose_with_retries(self._caller, request, self._timeout_s)
        raise_error(result)
        return result


async def propose_with_retries(caller: Caller, command: bytes, timeout_s: float) -> Any:
    """Return the result of a command; propose it again while it was certainly not applied."""
    ends_s = time.monotonic() + timeout_s
    left_s = timeout_s
    while True:
        try:
            return (await caller.propose(command, left_s)).result
        except ProposalDropped:
            left_s = ends_s - time.monotonic() - RETRY_S
            if left_s <= 0:
                raise
        await asyncio.sleep(RETRY_S)
