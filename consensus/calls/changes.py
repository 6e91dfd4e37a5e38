"""Waits until a query no longer has a result that the caller knows.

Unlike a watch, this takes one request, and a blocking client makes it in the caller's thread.
"""

from __future__ import annotations

from typing import Any

from consensus.calls.links import ANY_INDEX, ResultCursor, TimedPoll, result_digest
from consensus.calls.options import CallOptions
from consensus.calls.proxies import channel_of
from consensus.machines.method_machine import MethodMachine
from consensus.machines.outcomes.results import decode_result, encoded_result
from consensus.types import Consistency


class ResultChange:
    """Waits until a serializable query returns a result that differs from ``known``.

    Args:
        proxy: a proxy for the state machine.
        query: the name of the method.
        arguments: the query's arguments, by name.
        known: the result that the query had when the caller's last call was answered.
    """

    def __init__(
        self, proxy: MethodMachine, query: str, arguments: dict[str, Any], known: Any
    ) -> None:
        self._channel, _ = channel_of(proxy, "ResultChange")
        self._table = self._channel.machine._raftyard_methods
        self._known = known
        request = self._channel.watched_request(getattr(proxy, query)._method, arguments)
        digest = result_digest(encoded_result(known, self._table.codec))
        cursor = list(ResultCursor(ANY_INDEX, digest=digest))
        self._poll = TimedPoll("query", cursor=cursor, waits=True, request=request)

    def wait(self, timeout_s: float) -> Any:
        """Return the new result, or ``known`` if nothing changes within ``timeout_s`` seconds.

        Raises:
            ReadFailed: no member could be reached in that time.
        """
        options = CallOptions(Consistency.SERIALIZABLE, timeout_s)
        dispatcher = self._channel.dispatcher()
        items, _ = dispatcher.read_blocking(self._channel.target, self._poll, options)
        return self._result(items)

    async def wait_async(self, timeout_s: float) -> Any:
        """Like ``wait``, without blocking the running event loop."""
        options = CallOptions(Consistency.SERIALIZABLE, timeout_s)
        dispatcher = self._channel.dispatcher()
        reading = dispatcher.read(self._channel.target, self._poll, options)
        items, _ = await dispatcher.portal.run_async(reading, writes=False)
        return self._result(items)

    def _result(self, items: list[Any]) -> Any:
        return decode_result(items[0], self._table) if items else self._known
