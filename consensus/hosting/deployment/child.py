"""Runs a user's program in a child process, because the program can hang or end its process."""

from __future__ import annotations

import contextlib
import os
import pickle
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, cast

_MAIN: Final = f"import sys; sys.path[:0] = sys.argv[1:]; import {__name__} as it; it._serve()"
_RESULT: Final = "result.pickle"


def run_in_child[T](
    function: Callable[[Path], T],
    time_limit_s: float,
    start: Callable[..., subprocess.Popen[Any]] = subprocess.Popen,
    scratch: Path | None = None,
) -> T:
    """Return the result of a function that can be pickled. ``start`` creates the process.

    The function gets a temporary directory, inside ``scratch`` if that is given. Neither the
    directory nor the process remains. Raises ``TimeoutExpired``, or ``CalledProcessError`` if the
    process ends without a result.
    """
    with tempfile.TemporaryDirectory(prefix="raftyard-", dir=scratch) as directory:
        child = start([sys.executable, "-P", "-c", _MAIN, *sys.path], stdin=subprocess.PIPE)
        assert child.stdin is not None
        with child.stdin as pipe:
            try:
                with contextlib.suppress(OSError):  # the child has ended already
                    os.write(pipe.fileno(), pickle.dumps((function, directory)))
                exit_code = child.wait(time_limit_s)
            finally:
                child.kill()
                child.wait()
        if exit_code or not Path(directory, _RESULT).exists():
            raise subprocess.CalledProcessError(exit_code, sys.executable)
        return cast(T, pickle.loads(Path(directory, _RESULT).read_bytes()))


def _serve() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles Ctrl-C
    function, directory = pickle.load(sys.stdin.buffer)
    tempfile.tempdir = directory
    watcher = threading.Thread(target=_end_with_parent, args=[os.dup(0)], daemon=True)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)  # for a program that reads its input
    watcher.start()
    Path(directory, _RESULT).write_bytes(pickle.dumps(function(Path(directory))))
    sys.stdout.flush()
    os._exit(0)  # the program may have started threads


def _end_with_parent(pipe: int) -> None:
    os.read(pipe, 1)
    os._exit(1)
