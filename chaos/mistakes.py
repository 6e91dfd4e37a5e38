"""Locates a mistake in the user's model, workload or checker."""

from __future__ import annotations

import sys
import sysconfig
import traceback
from collections.abc import Iterable
from types import FrameType
from typing import Final

_OWN_PACKAGES: Final = ("chaos", "consensus", "kvstore", "statemachines")
_LIBRARY_PATHS: Final = (sysconfig.get_path("stdlib"), sysconfig.get_path("purelib"), "<")


def _user_line(frames: Iterable[tuple[FrameType, int]]) -> str:
    """Return "file:line" of the first frame that belongs to no library, or ""."""
    for frame, line in frames:
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        file = frame.f_code.co_filename
        if package not in _OWN_PACKAGES and not file.startswith(_LIBRARY_PATHS):
            return f"{file}:{line}"
    return ""


def calling_line() -> str:
    """Return "file:line" of the user's code that is running, or ""."""
    return _user_line(traceback.walk_stack(sys._getframe()))


def is_deliberate(error: BaseException) -> bool:
    """Return whether the user's own line raised an exception whose class is not one of Python's."""
    package = type(error).__module__.partition(".")[0]
    frames = list(traceback.walk_tb(error.__traceback__))
    return package not in sys.stdlib_module_names and bool(_user_line(frames[-1:]))


def describe_error(error: BaseException) -> str:
    """Return an exception with the user's innermost line, or else with the line that raised it."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    text = f"{type(error).__name__}: {error}"
    frames = list(traceback.walk_tb(error.__traceback__))
    if not frames:
        return text
    frame, line = frames[-1]
    place = _user_line(reversed(frames)) or f"{frame.f_code.co_filename}:{line}"
    return text if place.startswith("<") else f"{text} (at {place})"
