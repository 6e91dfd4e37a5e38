"""Calls a ``StateMachine`` that has no methods for a proxy."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, Generic, ParamSpec, TypeVar

from consensus.calls.dispatcher import Dispatcher
from consensus.types import Applied, Consistency

P = ParamSpec("P")
T = TypeVar("T")


class _Call(Generic[P, T]):
    def __init__(
        self, function: Callable[P, Coroutine[Any, Any, T]], dispatcher: Callable[[], Dispatcher]
    ) -> None:
        self._function = function
        self._dispatcher = dispatcher

    def __call__(self, *args: P.args, **named: P.kwargs) -> T:
        return self._dispatcher().portal.run(self._function(*args, **named))

    async def aio(self, *args: P.args, **named: P.kwargs) -> T:
        return await self._dispatcher().portal.run_async(self._function(*args, **named))


class MachineCaller:
    """What ``Replica.replicate`` returns for a machine that is not a ``MethodMachine``.

    ``propose(command)`` and ``query(request)`` are those of ``Node``, but block. Coroutines await
    ``propose.aio(command)`` and ``query.aio(request)``.
    """

    def __init__(
        self, prefix: bytes, dispatcher: Callable[[], Dispatcher], default_timeout_s: float
    ) -> None:
        async def propose(command: bytes, timeout_s: float = default_timeout_s) -> Applied:
            return await dispatcher().propose(prefix + command if prefix else command, timeout_s)

        async def query(
            request: Any,
            consistency: Consistency = Consistency.LINEARIZABLE,
            timeout_s: float = default_timeout_s,
        ) -> Any:
            request = prefix + request if prefix else request
            return await dispatcher().query(request, consistency, timeout_s)

        self.propose = _Call(propose, dispatcher)
        self.query = _Call(query, dispatcher)
