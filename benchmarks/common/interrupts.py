"""Ctrl-C and SIGTERM end a benchmark, and every process that it started.

Both raise ``KeyboardInterrupt``, and ``finally`` blocks stop the processes. Signals are deferred
while a process starts, because its id would be lost. After SIGKILL, the guardian cleans up.
"""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Iterator
from types import FrameType

from chaos import guardian

SIGNALS = (signal.SIGINT, signal.SIGTERM)


def end_on_signals() -> None:
    """Handle SIGTERM like Ctrl-C, and start the guardian. Main thread only."""
    guardian.start()
    for number in SIGNALS:
        signal.signal(number, signal.default_int_handler)


@contextlib.contextmanager
def held_back() -> Iterator[None]:
    """Defer both signals until the end of the block.

    Raises:
        KeyboardInterrupt: after the block, if one came.
    """
    came = []

    def note(number: int, _: FrameType | None) -> None:
        came.append(number)

    before = [signal.signal(number, note) for number in SIGNALS]
    try:
        yield
    finally:
        for number, handler in zip(SIGNALS, before, strict=True):
            signal.signal(number, handler)
    if came:
        raise KeyboardInterrupt
