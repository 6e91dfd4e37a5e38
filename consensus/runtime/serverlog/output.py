"""Log outputs that drop lines instead of blocking or failing the process.

Each line is written with a system call of its own before ``write`` returns, so a crash loses none.
A line that cannot be written at once (a full pipe, a reader that is gone, a full disk) is dropped
and counted. When the output accepts data again, one line reports how many are missing. Writes to
regular files may wait for the disk.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import threading
from collections.abc import Callable
from functools import partial
from typing import Final, TextIO
from weakref import WeakSet

from consensus.runtime.system.outputs import Writer, descriptor_writer

RETRY_S: Final = 5.0  # seconds between the retries of `retry_outputs_forever`


def loss_notice(lines: int) -> str:
    """Return the line that reports lost lines, for logs without a format of their own."""
    return f"{lines} log lines were lost: the output could not be written"


class LogOutput:
    """A destination of log lines, with the methods of a text file that loggers use.

    Args:
        connect: opens the destination; called again until it succeeds.
        notice: returns the line that reports a number of lost lines.
    """

    _all: Final[WeakSet[LogOutput]] = WeakSet()
    lost_total = 0  # number of lines lost by all outputs of this process

    def __init__(
        self, connect: Callable[[], Writer], notice: Callable[[int], str] = loss_notice
    ) -> None:
        self._connect = connect
        self._notice = notice
        self._writer: Writer | None = None
        self._unfinished = b""  # the rest of a line that was written in part
        self._lost = 0
        self._lock = threading.RLock()
        LogOutput._all.add(self)

    def connect(self) -> None:
        """Open the destination; raises ``OSError``."""
        self._writer = self._connect()

    def write(self, text: str) -> int:
        """Write a line, or drop and count it."""
        with self._lock:
            if not self._write(text):
                self._lost += 1
                LogOutput.lost_total += 1
        return len(text)

    def flush(self) -> None:
        """Do nothing: ``write`` has no buffer."""

    def retry(self) -> None:
        """Report lost lines if the output works again."""
        with self._lock:
            self._write("")

    def _write(self, text: str) -> bool:
        """Write unfinished data, a notice of lost lines, and ``text``.

        Returns whether a part of the text was accepted.
        """
        if self._unfinished:
            self._unfinished = self._unfinished[self._send(self._unfinished) :]
            if self._unfinished:
                return False
        if self._lost:
            text = f"{self._notice(self._lost)}\n{text}"
        data = text.encode("utf-8", "backslashreplace")
        written = self._send(data)
        if data and not written:
            return False
        self._unfinished = data[written:]
        self._lost = 0
        return True

    def _send(self, data: bytes) -> int:
        written = 0
        with contextlib.suppress(OSError):
            if self._writer is None:
                self.connect()
            assert self._writer is not None
            while written < len(data):
                written += self._writer(data[written:])
        return written


def lost_log_lines() -> int:
    return LogOutput.lost_total


async def retry_outputs_forever() -> None:
    """Report lost lines even if nothing else is logged, until cancelled."""
    while True:
        await asyncio.sleep(RETRY_S)
        for output in list(LogOutput._all):
            output.retry()


def stream_output(
    stream: TextIO | None, notice: Callable[[int], str] = loss_notice
) -> LogOutput | TextIO:
    """Return an output for ``sys.stdout`` or ``sys.stderr``.

    A stream without a descriptor, with which a program has replaced it, is returned itself.
    """
    if stream is None:  # it was closed when the process started
        return LogOutput(lambda: partial(os.write, os.open(os.devnull, os.O_WRONLY)), notice)
    try:
        descriptor = stream.fileno()
    except OSError, ValueError:
        return stream
    return LogOutput(partial(descriptor_writer, descriptor), notice)


def open_standard_streams() -> None:
    """Open ``/dev/null`` for standard streams that are closed.

    Otherwise the next opened file would get the descriptor of standard error, and error messages
    would be written into it.
    """
    for descriptor in range(3):
        try:
            os.fstat(descriptor)
        except OSError:
            os.open(os.devnull, os.O_RDWR)  # gets the lowest free number: this one
    # Python sets them to None if they were closed.
    if sys.stdout is None:
        sys.stdout = open(1, "w", closefd=False)  # noqa: SIM115
    if sys.stderr is None:
        sys.stderr = open(2, "w", closefd=False)  # noqa: SIM115
