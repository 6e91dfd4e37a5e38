"""Client processes. Each keeps one session, and runs one task at a time."""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import signal
import threading
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any, Final

from consensus.errors import ConsensusError
from consensus.runtime.system.processes import start_method

ANSWER_TIMEOUT_S: Final = 60.0

_CONTEXT: Final[Any] = multiprocessing.get_context(start_method())


class WorkerFailed(ConsensusError):
    """A client process has raised an exception, ended or not answered."""


def preload(*modules: str) -> None:
    """Import these modules once, in the process from which the workers are forked."""
    _CONTEXT.set_forkserver_preload([__name__, *modules])


class Worker:
    """A process that calls functions with the result of ``open_session``."""

    def __init__(self, open_session: Callable[[], object]) -> None:
        self._pipe, other_end = _CONTEXT.Pipe()
        self._process = _CONTEXT.Process(target=_work, args=(open_session, other_end), daemon=True)
        with other_end:
            self._process.start()

    def submit(self, task: Callable[[Any], object]) -> None:
        with contextlib.suppress(ConnectionError):  # result() reports it
            self._pipe.send(task)

    def result(self, timeout_s: float = ANSWER_TIMEOUT_S) -> Any:
        """Return the result of the submitted task, or raise ``WorkerFailed``."""
        try:
            if not self._pipe.poll(timeout_s):
                raise WorkerFailed(f"a client did not answer in {timeout_s:g} s")
            result = self._pipe.recv()
        except EOFError, ConnectionError:
            raise WorkerFailed("a client's process has ended") from None
        if isinstance(result, WorkerFailed):
            raise result
        return result

    def stop(self) -> None:
        self._process.kill()
        self._process.join()
        self._pipe.close()


def _work(open_session: Callable[[], object], pipe: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_end_with_parent, daemon=True).start()
    try:
        session = open_session()
        while True:
            pipe.send(pipe.recv()(session))
    except Exception as error:
        with contextlib.suppress(ConnectionError):
            pipe.send(WorkerFailed(f"a client failed: {error!r}"))


def _end_with_parent() -> None:
    """Stop the load even if the parent is killed."""
    if parent := multiprocessing.parent_process():
        parent.join()
        os._exit(1)
