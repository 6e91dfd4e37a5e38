"""Threads and waiting that also work under gevent, in signal handlers and at the end of a program.

gevent turns ``threading.Thread`` into a greenlet, but an event loop needs a thread of its own.
A signal handler may interrupt code that holds a lock, so no data here is guarded by one. Thread
pools refuse work once the main thread has ended.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import importlib
import sys
import threading
from _queue import Empty, SimpleQueue  # gevent replaces the class in ``queue``
from collections.abc import Callable, Iterator
from typing import Any, Final, Protocol

from consensus.runtime.system.forksafety import call_in_children

CLEAN_UP_S: Final = 5.0
"""How long a cancelled call waits for its thread, whose disk may not answer at all."""

_GREENLET_WAIT_S: Final = 3600.0
"""gevent takes a wait without a timer for a deadlock: it does not know of other threads."""

_idle_threads: Final[list[SimpleQueue[Callable[[], object]]]] = []
call_in_children(_idle_threads.clear)


def under_gevent() -> bool:
    """Return whether gevent has patched this process."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_anything_patched())


def unpatched(module: str, name: str) -> Any:
    """Return the original of a standard library function that gevent may have monkey-patched."""
    if under_gevent():
        return sys.modules["gevent.monkey"].get_original(module, name)
    return getattr(importlib.import_module(module), name)


thread_id: Final[Callable[[], int]] = unpatched("_thread", "get_ident")
_new_lock: Final = unpatched("_thread", "allocate_lock")


def start_thread(function: Callable[[], object], name: str) -> Callable[[], None]:
    """Run a function in a native daemon thread.

    Returns:
        a function that joins the thread once ``function`` has returned.
    """
    if not under_gevent():
        thread = threading.Thread(target=function, name=name, daemon=True)
        thread.start()
        return lambda: thread.join(1.0)

    # Two threads that create the first hub at once deadlock in its imports.
    sys.modules["gevent"].get_hub()
    try:
        functions = _idle_threads.pop()
    except IndexError:
        functions = SimpleQueue()
        unpatched("_thread", "start_new_thread")(_run_functions, (functions,))
    functions.put(function)
    return lambda: None


def _run_functions(functions: SimpleQueue[Callable[[], object]]) -> None:
    """Under gevent threads are reused: the end of one can crash an interpreter that is exiting."""
    sys.modules["gevent"].get_hub()
    while True:
        contextvars.Context().run(functions.get())
        run_hub()
        _idle_threads.append(functions)


def jobs_of[T](queue: SimpleQueue[T | None]) -> Iterator[T]:
    """Return the jobs of a worker thread as they arrive, up to the first None."""

    def take() -> T | None:
        run_hub()
        return queue.get()

    return iter(take if under_gevent() else queue.get, None)


def run_hub() -> None:
    """Run gevent's callbacks of this thread, before the thread waits where gevent cannot see it.

    Releasing a patched lock, such as that of a ``Future``, only schedules a callback that wakes
    the next owner. Without this call, an event loop could wait for that lock forever.
    """
    if not under_gevent():
        return
    gevent = sys.modules["gevent"]
    # Not after every job: a thread that runs its hub can crash an interpreter that is exiting.
    if getattr(gevent.get_hub().loop, "_callbacks", True):
        gevent.sleep(0)


def in_thread[T](function: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
    """Run a function in a new thread; return its outcome as a future of the running loop."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()

    def resolve(setter: Callable[[Any], None], value: Any) -> None:
        if not future.done():
            setter(value)

    def run() -> None:
        outcome: tuple[Callable[[Any], None], Any]
        try:
            outcome = future.set_result, function(*arguments)
        except BaseException as error:
            outcome = future.set_exception, error
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(resolve, *outcome)

    start_thread(run, "raftyard worker")
    return future


async def open_in_thread[T](
    create: Callable[[], T], close: Callable[[T], object], wait_s: float = CLEAN_UP_S
) -> T:
    """Run ``create`` in a thread. Its result is either returned or passed to ``close``.

    A cancellation cannot stop the thread, so with ``in_thread`` nobody would own the result. Here
    another thread closes it, even after the loop has ended. The caller waits ``wait_s`` for that.
    """
    created: list[T] = []
    ended = Flag()

    def run() -> None:
        try:
            created.append(create())
        finally:
            ended.set()

    def undo() -> None:
        ended.wait()
        if created:
            close(created[0])

    try:
        await in_thread(run)
    except asyncio.CancelledError:
        await asyncio.wait([in_thread(undo)], timeout=wait_s)
        raise
    return created[0]


class Waiter(Protocol):
    """Blocks the thread or greenlet that created it until any thread calls ``put``."""

    def put(self, item: None, /) -> None: ...
    def get(self, *, timeout: float | None = None) -> None: ...


class TimedWaiter:
    """A ``Waiter`` for a thread that waits with a timeout.

    In Python 3.11, ``SimpleQueue.get`` can wait forever if its timeout expires while the thread is
    descheduled or runs a signal handler. The lock here guards no data, and ``put`` never blocks.
    """

    def __init__(self) -> None:
        self._lock = _new_lock()
        self._lock.acquire()

    def put(self, item: None, /) -> None:
        """Wake the waiting thread."""
        with contextlib.suppress(RuntimeError):  # it was woken before
            self._lock.release()

    def get(self, *, timeout: float | None = None) -> None:
        """Wait for ``put``; raise ``Empty`` after ``timeout`` seconds."""
        if not self._lock.acquire(timeout=-1 if timeout is None else timeout):
            raise Empty


def new_waiter(for_thread: Callable[[], Waiter] = SimpleQueue) -> Waiter:
    """Return a waiter for the current thread or greenlet. Pass ``TimedWaiter`` to use timeouts."""
    hub = switching_hub()
    return for_thread() if hub is None else _GreenletWaiter(hub)


def switching_hub() -> Any:
    """Return gevent's hub if the caller must wait by switching to it, or else None."""
    if "gevent.monkey" in sys.modules and under_gevent():
        gevent = sys.modules["gevent"]
        hub = gevent.get_hub()
        if gevent.getcurrent() is not hub:  # a signal handler may run there, and cannot switch
            return hub
    return None


class _GreenletWaiter:
    def __init__(self, hub: Any) -> None:
        self._loop = hub.loop
        self._event = importlib.import_module("gevent.event").Event()

    def put(self, item: None, /) -> None:
        self._loop.run_callback_threadsafe(self._event.set)

    def get(self, *, timeout: float | None = None) -> None:
        while not self._event.wait(_GREENLET_WAIT_S if timeout is None else timeout):
            if timeout is not None:
                raise Empty


class Flag:
    """An event that is set once. Threads, greenlets and coroutines of any loop can wait for it."""

    def __init__(self) -> None:
        self._is_set = False
        self._callbacks: set[Callable[[], object]] = set()

    def __bool__(self) -> bool:
        return self._is_set

    def is_set(self) -> bool:
        """Return whether the flag is set."""
        return self._is_set

    def set(self) -> None:
        """Set the flag, and wake all waiters."""
        self._is_set = True
        for callback in self._callbacks.copy():
            with contextlib.suppress(RuntimeError):  # the waiting loop is closed
                callback()

    def wait(self, timeout_s: float | None = None) -> bool:
        """Wait up to ``timeout_s`` seconds for the flag, and return whether it is set."""
        waiter = new_waiter(TimedWaiter)
        with self._calling(lambda: waiter.put(None)), contextlib.suppress(Empty):
            if not self._is_set:
                waiter.get(timeout=None if timeout_s is None else max(timeout_s, 0))
        return self._is_set

    async def wait_async(self, timeout_s: float | None = None) -> bool:
        """Like ``wait``, without blocking the running event loop."""
        loop, event = asyncio.get_running_loop(), asyncio.Event()
        with self._calling(lambda: loop.call_soon_threadsafe(event.set)):
            if not self._is_set:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(timeout_s):
                        await event.wait()
        return self._is_set

    @contextlib.contextmanager
    def _calling(self, callback: Callable[[], object]) -> Iterator[None]:
        self._callbacks.add(callback)
        try:
            yield
        finally:
            self._callbacks.discard(callback)
