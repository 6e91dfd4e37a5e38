"""The traceback of a failed call as text, which its caller receives as a note of the exception.

The text has files, lines and source code, and neither messages nor values of variables. It differs
between members, so it is never stored in a snapshot or hashed.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable
from typing import Final

from consensus.machines.source.code import is_own_code

FRAMES_MAX: Final = 20
CAUSES_MAX: Final = 3
CHARACTERS_MAX: Final = 8000

FAILURE_LISTENERS: Final[list[Callable[[BaseException], None]]] = []
"""They receive the exceptions of commands and migrations, whose messages are never logged."""


def announce_failure(error: BaseException) -> None:
    """Call the ``FAILURE_LISTENERS``."""
    for listener in FAILURE_LISTENERS:
        listener(error)


def last_own_line(error: BaseException, machine: type) -> str:
    """Return the program's last "file:line" before an error, or else the line that has raised."""
    frames = list(traceback.walk_tb(error.__traceback__))
    own = [
        (frame, line)
        for frame, line in frames
        if is_own_code(frame.f_globals, machine)
        and not frame.f_globals.get("__name__", "").startswith(("consensus.", "statemachines."))
    ]
    frame, line = (own or frames)[-1]
    return f"{frame.f_code.co_filename}:{line}"


def traceback_text(error: BaseException) -> str:
    """Return the last frames of an exception and of its causes; "" if there are none.

    The library's own frames are left out, so an error that it raises after a command has none.
    """
    parts: list[str] = []
    has_frames = False
    cause: BaseException | None = error
    while cause is not None and cause.__traceback__ is not None and len(parts) <= CAUSES_MAX:
        frames = (
            (frame, line)
            for frame, line in traceback.walk_tb(cause.__traceback__)
            if not frame.f_globals.get("__name__", "").startswith("consensus.machines.")
        )
        lines = traceback.StackSummary.extract(frames, limit=-FRAMES_MAX).format()
        title = f"Caused by {type(cause).__name__}" if parts else "Traceback on the member"
        parts.append(f"{title} (most recent call last):\n{''.join(lines)}")
        has_frames = has_frames or bool(lines)
        cause = cause.__cause__ or (None if cause.__suppress_context__ else cause.__context__)
    return "".join(parts).rstrip()[:CHARACTERS_MAX] if has_frames else ""
