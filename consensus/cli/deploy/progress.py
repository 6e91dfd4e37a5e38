"""Shows the progress of a check or a switch on standard error."""

from __future__ import annotations

import contextlib
import os
import sys
import threading
from collections.abc import Iterator
from typing import Final

from consensus.runtime.progress import WorkProgress

REDRAW_S: Final = 0.25
LINE_S: Final = 10.0
"""Without a terminal, one line is printed in this time."""
_COLUMNS: Final = 70
"""Each redraw covers so many columns. Spaces erase text also where escape codes do not."""


@contextlib.contextmanager
def shown_progress() -> Iterator[WorkProgress]:
    """Show the steps of a ``WorkProgress`` during the block. Short work shows nothing."""
    progress, ended = WorkProgress(), threading.Event()
    is_terminal = _is_terminal()

    def show() -> None:
        with contextlib.suppress(OSError):  # nobody reads the output
            while not ended.wait(REDRAW_S if is_terminal else LINE_S):
                if is_terminal:
                    _draw(progress.text())
                elif text := progress.text():
                    print(text, file=sys.stderr, flush=True)

    thread = threading.Thread(target=show, name="raftyard progress", daemon=True)
    thread.start()
    try:
        yield progress
    finally:
        ended.set()
        thread.join()
        erase_progress()


@contextlib.contextmanager
def shown_step(name: str) -> Iterator[None]:
    """Show a single step during the block."""
    with shown_progress() as progress, progress.step(name):
        yield


def erase_progress() -> None:
    """Erase the terminal's line, which a killed process may have left."""
    if _is_terminal():
        with contextlib.suppress(OSError):
            _draw("")


def _is_terminal() -> bool:
    return sys.stderr is not None and sys.stderr.isatty()


def _draw(text: str) -> None:
    """Leave the cursor at the beginning of the line, so that other output replaces the text."""
    columns = os.get_terminal_size(sys.stderr.fileno()).columns or _COLUMNS
    width = min(_COLUMNS, columns - 1)
    sys.stderr.flush()
    # After protect_streams, sys.stderr would escape the carriage returns. Writing to the
    # descriptor is safe because the text contains only fixed step names and numbers.
    os.write(sys.stderr.fileno(), f"\r{text[:width]:{width}}\r".encode())
