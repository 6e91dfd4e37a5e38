"""Lets the event loop wait for all of PySyncObj's sockets through one descriptor.

The sockets are registered with an epoll object, whose own descriptor is readable while any of them
is ready. The event loop watches that descriptor.
"""

from __future__ import annotations

import contextlib
import select
from collections.abc import Callable

from pysyncobj.poller import POLL_EVENT_TYPE

from consensus.runtime.concurrency.threads import unpatched
from consensus.runtime.system import forksafety
from consensus.runtime.system.loops import Readiness, new_epoll

Callback = Callable[[int, int], None]


class EpollPoller:
    """PySyncObj's poller interface over ``select.epoll``."""

    def __init__(self) -> None:
        self._epoll = new_epoll(unpatched)  # gevent removes epoll
        forksafety.close_in_children(self._epoll.fileno())
        self._callbacks: dict[int, tuple[Callback, int]] = {}
        self.dispatched = 0  # number of events in the last `poll`

    def readiness(self, callback: Callable[[], object]) -> Readiness:
        """Return what calls ``callback`` in the running loop while any socket is ready."""
        return Readiness(self._epoll.fileno(), callback, lambda: self._epoll.poll(0))

    def subscribe(self, descr: int, callback: Callback, eventMask: int) -> None:
        """Have ``poll`` call ``callback(descr, events)`` for the events in ``eventMask``."""
        events = 0
        if eventMask & POLL_EVENT_TYPE.READ:
            events |= select.POLLIN
        if eventMask & POLL_EVENT_TYPE.WRITE:
            events |= select.POLLOUT
        known = self._callbacks.get(descr)
        self._callbacks[descr] = (callback, eventMask)
        if known is None:
            forksafety.close_in_children(descr)
        elif known == (callback, eventMask):
            return
        else:
            try:
                self._epoll.modify(descr, events)
                return
            except FileNotFoundError:
                pass  # the descriptor was closed, and its number belongs to a new socket
        self._epoll.register(descr, events)

    def unsubscribe(self, descr: int) -> None:
        if self._callbacks.pop(descr, None) is not None:
            with contextlib.suppress(OSError):  # epoll removes closed descriptors by itself
                self._epoll.unregister(descr)

    def watch_writable(self, descr: int) -> None:
        """Also watch for writability, which PySyncObj omits if the socket's buffer is full."""
        known = self._callbacks.get(descr)
        if known is not None and not known[1] & POLL_EVENT_TYPE.WRITE:
            self.subscribe(descr, known[0], known[1] | POLL_EVENT_TYPE.WRITE)

    def poll(self, timeout: float) -> None:
        """Wait up to ``timeout`` seconds and call the callbacks of ready sockets."""
        ready = [
            (descr, events, self._callbacks.get(descr))
            for descr, events in self._epoll.poll(timeout)
        ]
        self.dispatched = len(ready)
        for descr, events, known in ready:
            if known is None or self._callbacks.get(descr) is not known:
                continue  # an earlier callback has closed it
            mask = 0
            if events & select.POLLIN:
                mask |= POLL_EVENT_TYPE.READ
            if events & select.POLLOUT:
                mask |= POLL_EVENT_TYPE.WRITE
            if events & (select.POLLERR | select.POLLHUP | select.POLLNVAL):
                mask |= POLL_EVENT_TYPE.ERROR
            known[0](descr, mask)

    def close(self) -> None:
        self._callbacks.clear()
        forksafety.forget(self._epoll.fileno())
        self._epoll.close()
