"""The calls of Windows that ``os`` lacks. Only this package imports the module, and only there."""

from __future__ import annotations

import _winapi
import contextlib
import ctypes
import errno
import msvcrt
import os
import struct
import sys
import threading
from collections.abc import Iterator
from ctypes.wintypes import HANDLE
from pathlib import Path
from typing import Final

assert sys.platform == "win32"  # type checkers on other systems stop here

FILE_APPEND_DATA: Final = 0x4
FILE_SHARE_ALL: Final = 0x7
FILE_FLAG_BACKUP_SEMANTICS: Final = 0x2000000
CREATE_NEW: Final = 1
OPEN_ALWAYS: Final = 4
JOB_OBJECT_EXTENDED_LIMIT_INFORMATION: Final = 9
JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE: Final = 0x2000
JOB_LIMITS: Final = struct.Struct("2qI2NIN2I6Q4N")
JOB_FLAGS_OFFSET: Final = 16
LOCKED_BYTE: Final = 1 << 30
"""Other processes cannot read a locked byte, so the lock is far behind the content of the file."""

_kernel: Final = ctypes.WinDLL("kernel32", use_last_error=True)
_kernel.CreateEventW.restype = HANDLE
_kernel.CreateJobObjectW.restype = HANDLE
_positions: Final = threading.RLock()


def open_descriptor(path: Path | str, flags: int) -> int:
    """Like ``os.open``, but the file is binary, and can be renamed or removed while it is open."""
    access = _winapi.GENERIC_READ
    if flags & os.O_APPEND:
        access |= FILE_APPEND_DATA  # only without the right to overwrite is an append atomic
    elif flags & (os.O_WRONLY | os.O_RDWR):
        access |= _winapi.GENERIC_WRITE
    creation = _winapi.OPEN_EXISTING
    if flags & os.O_CREAT:
        creation = CREATE_NEW if flags & os.O_EXCL else OPEN_ALWAYS
    # ``_winapi.CreateFile`` misreads a path that is not ASCII before Python 3.13.
    handle = _kernel.CreateFileW(
        os.fspath(path), access, FILE_SHARE_ALL, None, creation, FILE_FLAG_BACKUP_SEMANTICS, None
    )
    if handle == -1:  # a handle has 32 significant bits
        error = ctypes.WinError(ctypes.get_last_error())
        error.filename = os.fspath(path)
        raise error
    return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)


@contextlib.contextmanager
def positioned(descriptor: int, offset: int) -> Iterator[None]:
    """Move the position of a descriptor for one call. Threads share that position."""
    with _positions:
        former = os.lseek(descriptor, 0, os.SEEK_CUR)
        os.lseek(descriptor, offset, os.SEEK_SET)
        try:
            yield
        finally:
            os.lseek(descriptor, former, os.SEEK_SET)


def try_lock(descriptor: int) -> None:
    with positioned(descriptor, LOCKED_BYTE):
        try:
            msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
        except OSError:  # Wine gives no error number
            raise BlockingIOError(errno.EAGAIN, "the file is locked") from None


class _Object:
    """An object of the kernel, which exists until its last handle is closed."""

    def __init__(self, handle: int | None) -> None:
        self._handle = HANDLE(handle)
        if not handle:
            raise ctypes.WinError(ctypes.get_last_error())

    def close(self) -> None:
        _kernel.CloseHandle(self._handle)


class NamedEvent(_Object):
    """A flag that all processes share that use its name."""

    def __init__(self, name: str) -> None:
        super().__init__(_kernel.CreateEventW(None, True, False, name))

    def set(self) -> None:
        _kernel.SetEvent(self._handle)

    def wait(self) -> None:
        _kernel.WaitForSingleObject(self._handle, _winapi.INFINITE)


class JobObject(_Object):
    """Processes that are killed, with their children, by ``close`` or the end of this process."""

    def __init__(self) -> None:
        super().__init__(_kernel.CreateJobObjectW(None, None))
        limits = ctypes.create_string_buffer(JOB_LIMITS.size)
        struct.pack_into("I", limits, JOB_FLAGS_OFFSET, JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE)
        kind = JOB_OBJECT_EXTENDED_LIMIT_INFORMATION
        if not _kernel.SetInformationJobObject(self._handle, kind, limits, len(limits)):
            raise ctypes.WinError(ctypes.get_last_error())

    def add(self, process_id: int) -> None:
        """Add a child of this process, unless it has ended."""
        process = _winapi.OpenProcess(_winapi.PROCESS_ALL_ACCESS, False, process_id)
        _kernel.AssignProcessToJobObject(self._handle, HANDLE(process))
        _winapi.CloseHandle(process)
