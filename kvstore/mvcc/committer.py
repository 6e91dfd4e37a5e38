"""The thread that begins, commits and aborts the write transactions of an LMDB environment.

A write transaction holds a mutex that only the thread that began it may release. Between begin and
commit another thread may use the transaction.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from queue import SimpleQueue

import lmdb

from consensus.runtime import failpoints
from kvstore.mvcc.steps import complete, started_future


class Committer:
    """Owns an environment. ``txn`` must not be used until the last returned future is done."""

    txn: lmdb.Transaction[bytes]

    def __init__(self, env: lmdb.Environment) -> None:
        self._env = env
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._closed = False
        self._thread = threading.Thread(target=self._run, name="store-commits", daemon=True)
        self._thread.start()

    def begin(self) -> Future[None]:
        """Abort the transaction, if there is one, and begin the next."""
        return self._submit(self._begin)

    def commit(self, sync: bool) -> Future[float]:
        """Commit the transaction and begin the next; the result is the duration in seconds."""
        return self._submit(partial(self._commit, sync))

    def close(self, wait: bool = True) -> None:
        """Abort the transaction and close the environment, after a commit in progress."""
        self._closed = True
        self._jobs.put(None)
        if wait and threading.current_thread() is not self._thread:
            self._thread.join()

    def _submit[Result](self, work: Callable[[], Result]) -> Future[Result]:
        if self._closed:
            raise lmdb.Error("the database is closed")
        future = started_future()
        self._jobs.put(partial(complete, future, work))
        return future

    def _run(self) -> None:
        for job in iter(self._jobs.get, None):
            job()
        self._abort()
        self._env.close()

    def _abort(self) -> None:
        if hasattr(self, "txn"):
            self.txn.abort()

    def _begin(self) -> None:
        self._abort()
        self.txn = self._env.begin(write=True)

    def _commit(self, sync: bool) -> float:
        began_s = time.perf_counter()
        failpoints.hit("machine.before_commit")
        self.txn.commit()
        failpoints.hit("machine.after_commit")
        if sync:
            self._env.sync(True)
        self._begin()
        return time.perf_counter() - began_s
