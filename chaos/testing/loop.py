"""An event loop beside the test, so that a cluster works while the test's own code blocks."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from concurrent.futures import Future

from chaos.cluster.cluster import ClusterFailed
from chaos.cluster.process import ProcessFailed
from chaos.workloads.base import WorkloadFailed
from chaos.workloads.open_requests import enlarge_thread_pool


def result_of[T](future: Future[T]) -> T:
    """Wait for a result. Errors whose text names the cause lose the frames of the harness."""
    __tracebackhide__ = True
    try:
        return future.result()
    except (ClusterFailed, ProcessFailed, WorkloadFailed) as error:
        raise error.with_traceback(None) from None


@contextlib.contextmanager
def background_loop() -> Iterator[asyncio.AbstractEventLoop]:
    """Run a loop in a thread. At the end its tasks are cancelled, and can finish their cleanup."""
    started: Future[asyncio.AbstractEventLoop] = Future()
    ending = asyncio.Event()

    async def serve() -> None:
        enlarge_thread_pool()
        started.set_result(asyncio.get_running_loop())
        await ending.wait()

    thread = threading.Thread(target=asyncio.run, args=[serve()], name="chaos", daemon=True)
    thread.start()
    loop = started.result()
    try:
        yield loop
    finally:
        loop.call_soon_threadsafe(ending.set)
        thread.join()
