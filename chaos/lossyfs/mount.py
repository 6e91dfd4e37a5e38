"""Mounts a volatile directory through FUSE, with disk faults that can be switched on.

Commands are JSON in an extended attribute of the mount point; reading it returns counters.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import signal
import time
from collections import Counter
from pathlib import Path
from typing import Any, Final, NoReturn

import attrs
import mfusepy

from chaos.lossyfs.mounts import ATTRIBUTE
from chaos.lossyfs.volatile import CrashMode, VolatileDirectory

BLOCK_BYTES: Final = 4096
STALL_POLL_S: Final = 0.01
STALL_S_MAX: Final = 120.0
ENDED_BY_SIGNAL: Final = 8
"""The result of libfuse's loop after a signal."""

_STATUS: Final = (
    *("st_mode", "st_ino", "st_nlink", "st_uid", "st_gid", "st_size", "st_blocks"),
    *("st_atime_ns", "st_mtime_ns", "st_ctime_ns"),
)


@attrs.define(slots=True)
class Faults:
    """The faults that are switched on.

    Args:
        sync_errors, read_errors: the number of next operations that fail, in files whose path below
            the mount point contains ``errors_in``.
        unreadable: inodes and blocks, so that a block stays unreadable when its file is renamed; in
            commands a list of [path, offset].
    """

    sync_errors: int = 0
    read_errors: int = 0
    errors_in: str = ""
    unreadable: set[tuple[int, int]] = attrs.field(factory=set)
    full: bool = False
    stalled: bool = False
    sync_delay_ms: int = 0


class LossyFileSystem(mfusepy.Operations):  # type: ignore[misc]
    """FUSE operations on a volatile directory.

    Changes of modes, owners and times are durable at once.
    """

    use_ns = True

    def __init__(self, directory: VolatileDirectory) -> None:
        self._directory = directory
        self._path = directory.real_path
        self._counts: Counter[str] = Counter()
        self._faults = Faults()
        self._dsync_handles: set[int] = set()

    # -- commands -----------------------------------------------------------------------------

    def setxattr(self, path: str, name: str, value: bytes, options: int, position: int = 0) -> int:
        if path != "/" or name != ATTRIBUTE:
            raise mfusepy.FuseOSError(errno.ENOTSUP)
        try:
            command = json.loads(value)
            if "crash" in command:
                mode = CrashMode(command.pop("crash"))
                self._counts["lost changes"] += self._directory.crash(mode)
            if "unreadable" in command:
                command["unreadable"] = {
                    (os.stat(self._path(path)).st_ino, offset // BLOCK_BYTES)
                    for path, offset in command["unreadable"]
                }
            self._faults = attrs.evolve(self._faults, **command)
        except (ValueError, TypeError, KeyError) as error:
            raise mfusepy.FuseOSError(errno.EINVAL) from error
        return 0

    def getxattr(self, path: str, name: str, position: int = 0) -> bytes:
        if path != "/" or name != ATTRIBUTE:
            raise mfusepy.FuseOSError(errno.ENODATA)
        return json.dumps({**self._counts, "pending": self._directory.pending}).encode()

    # -- operations with faults ---------------------------------------------------------------

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        if self._faults.read_errors > 0 and self._faults.errors_in in path:
            self._faults.read_errors -= 1
            self._fail("read errors", errno.EIO)
        if self._faults.unreadable:
            inode = os.fstat(fh).st_ino
            blocks = range(offset // BLOCK_BYTES, -(-(offset + size) // BLOCK_BYTES))
            if any((inode, block) in self._faults.unreadable for block in blocks):
                self._fail("read errors", errno.EIO)
        return os.pread(fh, size, offset)

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        """Write. On a full disk also overwriting fails, as on a copy-on-write file system."""
        self._counts["writes"] += 1
        self._check_space()
        written = self._directory.write(fh, data, offset)
        if fh in self._dsync_handles:
            self.fsync(path, 1, fh)
        return written

    def fsync(self, path: str, datasync: int, fh: int) -> int:
        self._counts["syncs"] += 1
        if self._faults.sync_delay_ms:
            self._counts["slow syncs"] += 1
            time.sleep(self._faults.sync_delay_ms / 1000)
        self._wait_while_stalled()
        if self._faults.sync_errors > 0 and self._faults.errors_in in path:
            self._faults.sync_errors -= 1
            self._directory.fail_sync(fh)
            self._fail("sync errors", errno.EIO)
        self._directory.sync(fh)
        return 0

    def fsyncdir(self, path: str, datasync: int, fh: int) -> int:
        self._wait_while_stalled()
        self._directory.sync_names(path)
        return 0

    def create(self, path: str, mode: int, flags: int = os.O_RDWR) -> int:
        if not os.path.exists(self._path(path)):
            self._check_space()
        return self._directory.create(path, flags, mode)

    def fallocate(self, path: str, mode: int, offset: int, size: int, fh: int) -> int:
        """Extend a file; other modes are not supported."""
        if mode:
            raise mfusepy.FuseOSError(errno.EOPNOTSUPP)
        if offset + size > os.fstat(fh).st_size:
            self._check_space()
            self._directory.resize(fh, offset + size)
        return 0

    def truncate(self, path: str, length: int, fh: int | None = None) -> int:
        handle = os.open(self._path(path), os.O_RDWR) if fh is None else fh
        try:
            if length > os.fstat(handle).st_size:
                self._check_space()
            self._directory.resize(handle, length)
        finally:
            if fh is None:
                os.close(handle)
        return 0

    def mkdir(self, path: str, mode: int) -> int:
        self._check_space()
        self._directory.make_directory(path, mode)
        return 0

    def _check_space(self) -> None:
        if self._faults.full:
            self._fail("refused for space", errno.ENOSPC)

    def _wait_while_stalled(self) -> None:
        if not self._faults.stalled:
            return
        self._counts["stalled syncs"] += 1
        deadline = time.monotonic() + STALL_S_MAX
        _, _, thread_id = mfusepy.fuse_get_context()
        while self._faults.stalled and time.monotonic() < deadline:
            if _is_killed(thread_id):  # it cannot end before its request is answered
                self._fail("interrupted syncs", errno.EINTR)
            time.sleep(STALL_POLL_S)

    def _fail(self, counter: str, code: int) -> NoReturn:
        self._counts[counter] += 1
        raise mfusepy.FuseOSError(code)

    # -- other operations ---------------------------------------------------------------------

    def open(self, path: str, flags: int) -> int:
        """Open a file. Writable files are also readable, as replaced bytes are recorded."""
        writable = flags & os.O_ACCMODE != os.O_RDONLY
        handle = os.open(self._path(path), os.O_RDWR if writable else os.O_RDONLY)
        if writable and flags & os.O_DSYNC:  # as LMDB does
            self._dsync_handles.add(handle)
        if flags & os.O_TRUNC:
            self._directory.resize(handle, 0)
        return handle

    def release(self, path: str, fh: int) -> int:
        self._dsync_handles.discard(fh)
        os.close(fh)
        return 0

    def flush(self, path: str, fh: int) -> int:
        """Do nothing: closing a file does not sync it."""
        return 0

    def unlink(self, path: str) -> int:
        self._directory.remove(path)
        return 0

    def rename(self, old: str, new: str) -> int:
        self._directory.rename(old, new)
        return 0

    def rmdir(self, path: str) -> int:
        self._directory.remove(path)
        return 0

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        status = os.lstat(self._path(path)) if fh is None else os.fstat(fh)
        return {name.removesuffix("_ns"): getattr(status, name) for name in _STATUS}

    def readdir(self, path: str, fh: int) -> list[tuple[str, dict[str, int], int]]:
        """List a directory. FUSE ignores names without an inode number."""
        entries = []
        for name in (".", "..", *os.listdir(self._path(path))):
            with contextlib.suppress(FileNotFoundError):
                status = os.lstat(f"{self._path(path)}/{name}")
                entries.append((name, {"st_mode": status.st_mode, "st_ino": status.st_ino}, 0))
        return entries

    def access(self, path: str, amode: int) -> int:
        if not os.access(self._path(path), amode):
            raise mfusepy.FuseOSError(errno.EACCES)
        return 0

    def chmod(self, path: str, mode: int) -> int:
        os.chmod(self._path(path), mode)
        return 0

    def chown(self, path: str, uid: int, gid: int) -> int:
        os.chown(self._path(path), uid, gid)
        return 0

    def utimens(self, path: str, times: tuple[int, int] | None = None) -> int:
        os.utime(self._path(path), ns=times or (time.time_ns(), time.time_ns()))
        return 0

    def statfs(self, path: str) -> dict[str, int]:
        status = os.statvfs(self._path(path))
        return {name: getattr(status, name) for name in dir(status) if name.startswith("f_")}


def _is_killed(thread_id: int) -> bool:
    """Whether a thread has a pending SIGKILL."""
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{thread_id}/status").read_bytes().splitlines():
            if line.startswith(b"SigPnd:"):
                return bool(int(line.split()[1], 16) & 1 << signal.SIGKILL - 1)
    return False


def serve(store: Path, mountpoint: Path, seed: int) -> None:
    """Mount the file system, and serve it until SIGTERM."""
    try:
        mfusepy.FUSE(
            # libfuse changes to the root directory, so paths must be absolute.
            LossyFileSystem(VolatileDirectory(store.absolute(), seed)),
            str(mountpoint.absolute()),
            foreground=True,
            fsname="lossyfs",
            subtype="lossyfs",
            attr_timeout=0,
            entry_timeout=0,
            negative_timeout=0,
            hard_remove=True,
            use_ino=True,
        )
    except RuntimeError as error:
        if error.args != (ENDED_BY_SIGNAL,):
            raise
