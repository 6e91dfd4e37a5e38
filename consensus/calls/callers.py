"""Finds the dispatcher of anything that can make calls, and makes callers blocking."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Coroutine
from typing import Any, Protocol, TypeVar

from consensus.calls.dispatcher import Dispatcher
from consensus.calls.links import CallerLink, NodeLink, Route
from consensus.node.node import PROPOSE_TIMEOUT_S, READ_TIMEOUT_S, Node
from consensus.runtime.loopthread import LoopThread
from consensus.runtime.portal import Portal
from consensus.types import Applied, Caller, Consistency

Result = TypeVar("Result")


class HasDispatcher(Protocol):
    """A replica, a blocking node or a client."""

    def _get_dispatcher(self) -> Dispatcher: ...


AnyCaller = Caller | HasDispatcher


def dispatcher_getter(caller: AnyCaller) -> Callable[[], Dispatcher]:
    """Return a function that returns the dispatcher of ``caller`` in the current process."""
    if hasattr(caller, "_get_dispatcher"):
        get: Callable[[], Dispatcher] = caller._get_dispatcher
    elif isinstance(caller, Node):  # all its proxies share batches and one record in the group
        get = vars(caller).setdefault("_dispatcher", LoopDispatcher(lambda: NodeLink(caller))).get
    elif hasattr(caller, "propose"):
        get = LoopDispatcher(lambda: CallerLink(caller)).get
    else:
        raise TypeError(f"expected a replica, client, node or session, not {caller!r}")
    if asyncio._get_running_loop() and inspect.iscoroutinefunction(getattr(caller, "propose", 0)):
        get()  # binds it to this loop, so that other threads can call
    return get


class LoopDispatcher:
    """The dispatcher of an object that belongs to the event loop in which it is first used."""

    def __init__(self, new_route: Callable[[], Route]) -> None:
        self._new_route = new_route
        self._dispatcher: Dispatcher | None = None
        self._by_thread: dict[LoopThread, Dispatcher] = {}

    def bind(self, thread: LoopThread) -> Dispatcher:
        """Use the loop of ``thread``. Concurrent calls return the same dispatcher."""
        self._dispatcher = self._by_thread.setdefault(thread, Dispatcher(self._new_route(), thread))
        return self._dispatcher

    def get(self) -> Dispatcher:
        """Return the dispatcher; a new one after a fork or the end of the loop."""
        found = self._dispatcher
        if found is not None and not found.portal.is_forked and found.portal.loop.is_running():
            return found
        if (loop := asyncio._get_running_loop()) is None:
            raise TypeError(
                "a Client, Node or Session needs its running event loop: create the proxy in a "
                "coroutine, or use SyncClient or SyncNode"
            )
        self._dispatcher = Dispatcher(self._new_route(), Portal(loop))
        return self._dispatcher


class BlockingCaller:
    """Blocking calls to an object whose methods are coroutines.

    Args:
        caller: the object.
        name: name of the thread that runs the event loop.
    """

    def __init__(self, caller: Caller, name: str) -> None:
        self._caller = caller
        self._thread = LoopThread(name)
        link = NodeLink(caller) if isinstance(caller, Node) else CallerLink(caller)
        self._dispatcher = Dispatcher(link, self._thread)

    def propose(self, command: bytes, timeout_s: float = PROPOSE_TIMEOUT_S) -> Applied:
        """Replicate a command and return its result; see ``Node.propose``."""
        return self._run(self._caller.propose(command, timeout_s))

    def query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
    ) -> Any:
        """Return the answer to a read-only request; see ``Node.query``."""
        return self._run(self._caller.query(request, consistency, timeout_s))

    def _get_dispatcher(self) -> Dispatcher:
        return self._dispatcher

    def _run(self, call: Coroutine[Any, Any, Result]) -> Result:
        return self._get_dispatcher().portal.run(call)


class AwaitableCaller:
    """The methods of a ``BlockingCaller`` as coroutines, for any event loop."""

    def __init__(self, blocking: BlockingCaller) -> None:
        self._blocking = blocking

    async def propose(self, command: bytes, timeout_s: float = PROPOSE_TIMEOUT_S) -> Applied:
        portal = self._get_dispatcher().portal
        return await portal.run_async(self._blocking._caller.propose(command, timeout_s))

    async def query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
    ) -> Any:
        portal = self._get_dispatcher().portal
        return await portal.run_async(self._blocking._caller.query(request, consistency, timeout_s))

    def _get_dispatcher(self) -> Dispatcher:
        return self._blocking._get_dispatcher()
