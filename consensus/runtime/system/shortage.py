"""Waits for a free file descriptor, so that a shortage delays a member and does not halt it.

An embedded member shares its descriptors with the application, which may use all of them for a
while. A thread waits only for a file in a directory that a member has locked, and only until that
member stops. Several members can share a process, so the path says whose stop ends the waiting.
The event loop never waits: it gets the error, and its caller tries again later.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import math
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from consensus.runtime.system.forksafety import call_in_children

PAUSE_S: Final = 0.1
REMEMBERED_S: Final = 1.0
"""A shortage counts for this long after it was seen, because descriptors come and go."""
SPARE: Final = 16
"""More descriptors than one operation needs at once. A failed operation has closed its own."""

_NO_DESCRIPTOR: Final = (errno.EMFILE, errno.ENFILE)
_SQLITE_READONLY: Final = 8  # SQLite opens a file read-only if the first attempt has failed
_SQLITE_CANTOPEN: Final = 14
_CAUSES_MAX: Final = 10

_directories: Final[dict[Path, bool]] = {}
"""Whether threads may wait, by locked directory. The nearest one above a file decides."""
call_in_children(_directories.clear)
_seen_s = -math.inf


def begin_waiting(directory: Path) -> None:
    """Let threads wait for descriptors of the files in a directory, at any depth."""
    _directories[directory.absolute()] = True


def end_waiting(directory: Path | None) -> None:
    """Let the threads fail that wait for the files of a member which stops."""
    if directory is not None and directory.absolute() in _directories:
        _directories[directory.absolute()] = False


def forget_directory(directory: Path) -> None:
    """Undo ``begin_waiting``."""
    _directories.pop(directory.absolute(), None)


def lacks_descriptors(wanted: int = 1) -> bool:
    """Return whether so many files cannot be opened, or whether an operation has just found none.

    It never waits, and never raises.
    """
    return not _can_open(wanted) or time.monotonic() - _seen_s < REMEMBERED_S


def _can_open(count: int) -> bool:
    with contextlib.ExitStack() as opened:
        try:
            for _ in range(count):
                opened.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        except OSError as error:
            return error.errno not in _NO_DESCRIPTOR
    return True


def is_shortage(error: BaseException | None) -> bool:
    """Return whether a lack of descriptors has caused an error. Call it soon after the error.

    The first error of the system in the chain of causes decides, so a failed write is never taken
    for a shortage. SQLite does not say why it cannot open a file, so that is found by trying.
    """
    global _seen_s
    for _ in range(_CAUSES_MAX):
        if error is None:
            break
        if (number := _errno_of(error)) is not None:
            if number not in _NO_DESCRIPTOR:
                break
        elif getattr(error, "sqlite_errorcode", 0) & 0xFF in (_SQLITE_CANTOPEN, _SQLITE_READONLY):
            if _can_open(SPARE):
                return time.monotonic() - _seen_s < REMEMBERED_S
        else:
            error = error.__cause__ or error.__context__
            continue
        _seen_s = time.monotonic()
        return True
    return False


def _errno_of(error: BaseException) -> int | None:
    if isinstance(error, OSError):
        return error.errno
    return getattr(error, "code", None) if type(error).__module__ == "lmdb" else None


def wait_after(error: BaseException, path: Path | str) -> bool:
    """Pause after a shortage, if this thread may wait for ``path``; return whether it has."""
    if not is_shortage(error) or asyncio._get_running_loop() is not None:
        return False
    absolute = Path(path).absolute()
    found = map(_directories.get, [absolute, *absolute.parents])
    if not next((each for each in found if each is not None), False):
        return False
    time.sleep(PAUSE_S)
    return True


def when_available[T](path: Path | str, attempt: Callable[[], T]) -> T:
    """Repeat an attempt to open or list ``path`` while descriptors are lacking.

    A failed attempt must have no effect. Never pass the whole operation around an ``open``: it may
    have written something already.
    """
    while True:
        try:
            return attempt()
        except Exception as error:
            if not wait_after(error, path):
                raise
