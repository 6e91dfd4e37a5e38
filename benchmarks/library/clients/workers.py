"""Client processes. Each keeps one session, and makes one blocking call at a time."""

from __future__ import annotations

import contextlib
import multiprocessing
import signal
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any, Final, NamedTuple

from benchmarks.common.processes import GroupFailed
from benchmarks.library.clients.sessions import Endpoint, Session

ANSWER_TIMEOUT_S: Final = 60.0

# As in gunicorn, workers are forks of a process that has imported the drivers.
_CONTEXT: Final = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload(
    [
        __name__,
        "benchmarks.library.clients.bank",
        "consensus.client",
        "statemachines.sqlite.dbapi.blocking",
        "psycopg",
        "valkey",
    ]
)


class Period(NamedTuple):
    """The times of a load on ``time.monotonic``, which all processes share."""

    warmup_s: float
    begin_s: float
    end_s: float


class Calls(NamedTuple):
    """What one worker did in a load."""

    total: int
    cpu_s: float
    in_period: int
    """Calls that were answered between the begin and the end."""
    latencies_s: list[float]
    """Of the calls that were answered after the begin, however late."""


def repeat(session: Session, load: str, period: Period) -> Calls:
    """Make calls until one is answered after the end."""
    call, latencies_s, total = getattr(session, load), [], 0
    time.sleep(max(0, period.warmup_s - time.monotonic()))
    cpu_s, sent_s = time.process_time(), time.monotonic()
    while True:
        call()
        total += 1
        answered_s = time.monotonic()
        if answered_s >= period.begin_s:
            latencies_s.append(answered_s - sent_s)
        if answered_s >= period.end_s:
            return Calls(total, time.process_time() - cpu_s, len(latencies_s) - 1, latencies_s)
        sent_s = answered_s


class Worker:
    """A process that calls functions with its session."""

    def __init__(self, kind: type[Session], endpoint: Endpoint) -> None:
        self._pipe, theirs = _CONTEXT.Pipe()
        self._process = _CONTEXT.Process(target=_work, args=(kind, endpoint, theirs), daemon=True)
        with theirs:
            self._process.start()

    def submit(self, task: Callable[[Session], object]) -> None:
        with contextlib.suppress(ConnectionError):  # result() reports it
            self._pipe.send(task)

    def result(self) -> Any:
        """Return the result of the submitted task.

        Raises:
            GroupFailed: the task raised an exception, or did not end.
        """
        try:
            if not self._pipe.poll(ANSWER_TIMEOUT_S):
                raise GroupFailed(f"a client did not answer in {ANSWER_TIMEOUT_S:g} s")
            result = self._pipe.recv()
        except (EOFError, ConnectionError):
            raise GroupFailed("a client's process has ended") from None
        if isinstance(result, GroupFailed):
            raise result
        return result

    def stop(self) -> None:
        self._process.kill()
        self._process.join()
        self._pipe.close()


def _work(kind: type[Session], endpoint: Endpoint, pipe: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        session = kind(endpoint)
        while True:
            pipe.send(pipe.recv()(session))
    except Exception as error:
        with contextlib.suppress(ConnectionError):
            pipe.send(GroupFailed(f"{kind.__name__} failed: {error!r}"))
