"""A simulated disk that loses unsynced writes.

Writes go to a page cache, which the running process sees. ``sync`` makes a file's writes durable,
and ``sync_names`` does so for created, renamed and removed names. What else survives a crash
depends on its ``CrashMode`` and the seed. A fault is counted when it has an effect.
"""

from __future__ import annotations

import enum
import errno
import random
from collections.abc import Callable, Sequence
from typing import Final

from consensus.storage.files import File, FileSystem

SECTOR_BYTES: Final = 512
"""Default size of an atomic write."""
FLIPPED_BITS_MAX: Final = 8
FLIP_WINDOW_BYTES: Final = 64
"""Bit flips are within so many bytes."""
PAGE_BYTES: Final = 4096
PAGE_SHARE: Final = 0.3
"""Probability that damage replaces a whole page instead."""

_Write = tuple[int, bytes | None]
"""An offset and data, or a new size and None."""


class CrashMode(enum.Enum):
    """Which unsynced writes survive a crash."""

    LOSE_ALL = "lose_all"
    KEEP_PREFIX = "keep_prefix"
    """The oldest ones; the last of them may be torn."""
    KEEP_SOME = "keep_some"
    """Any sectors of any write."""
    KEEP_ALL = "keep_all"


class SimulatedCrash(BaseException):
    """The machine loses power in the middle of an operation. No handler may catch it."""


class SimDisk:
    """One machine's disk, with several directories.

    ``synced`` is called at each sync, so that time can pass, and ``operation`` before each change.
    Both may raise SimulatedCrash. ``count`` receives the name of each effect of a fault.
    """

    def __init__(
        self,
        prng: random.Random,
        synced: Callable[[], None] = lambda: None,
        operation: Callable[[], None] = lambda: None,
        count: Callable[[str], None] = lambda what: None,
        sector_bytes: int = SECTOR_BYTES,
    ) -> None:
        self.prng = prng
        self.sector_bytes = sector_bytes
        self.count = count
        self.fail_next_sync = False
        self.full = False
        self.raised = False
        """Whether an operation failed."""
        self.systems: list[SimFileSystem] = []
        self._synced = synced
        self._operation = operation
        self._crashed = False

    def directory(self) -> SimFileSystem:
        system = SimFileSystem(self)
        self.systems.append(system)
        return system

    def alive(self) -> bool:
        """Begin an operation. Return False after a crash: handlers may still run, without
        effect."""
        if not self._crashed:
            self._call(self._operation)
        return not self._crashed

    def begin_sync(self) -> None:
        self._call(self._synced)

    def _call(self, hook: Callable[[], None]) -> None:
        try:
            hook()
        except SimulatedCrash:
            self._crashed = True
            raise

    def check_space(self) -> None:
        if self.full:
            self.raised = True
            self.count("disk full refused")
            raise OSError(errno.ENOSPC, "no space left on the simulated disk")

    def crash(self, mode: CrashMode) -> None:
        for system in self.systems:
            system.crash(mode)
        self.fail_next_sync = False
        self._crashed = False

    def flip_bits(self, prng: random.Random) -> bool:
        """Damage settled data: some bits or a page. Return False if there is none."""
        contents = [
            content
            for system in self.systems
            for content in system.durable_contents()
            if content.settled
        ]
        if not contents:
            return False
        content = prng.choice(contents)
        start = prng.randrange(content.settled)
        if prng.random() < PAGE_SHARE:
            start -= start % PAGE_BYTES
            end = min(start + PAGE_BYTES, content.settled)
            content.durable[start:end] = prng.randbytes(end - start)
        else:
            length = min(FLIP_WINDOW_BYTES, content.settled - start)
            for _ in range(prng.randrange(1, FLIPPED_BITS_MAX + 1)):
                content.durable[start + prng.randrange(length)] ^= 1 << prng.randrange(8)
        content.current = bytearray(content.durable)
        self.count("bits flipped")
        return True


class Content:
    """The bytes of one file: in the page cache, on disk, and the unsynced writes between them.

    ``settled`` is the number of bytes that were durable before the latest sync, without those with
    which its last write began. Damage after them cannot be distinguished from a torn write.
    """

    def __init__(self) -> None:
        self.current = bytearray()
        self.durable = bytearray()
        self.pending: list[_Write] = []
        self.settled = 0
        self._synced_end = 0

    def write(self, offset: int, data: bytes | None) -> None:
        """Write to the page cache, or resize the file if ``data`` is None."""
        _apply(self.current, offset, data)
        self.pending.append((offset, data))

    def sync(self) -> None:
        self.settled = self._synced_end
        for offset, data in self.pending:
            _apply(self.durable, offset, data)
            if data is None:
                self._synced_end = min(self._synced_end, offset)
                self.settled = min(self.settled, offset)
            else:
                self._synced_end = max(self._synced_end, offset + len(data))
                if offset < self.settled < offset + len(data):
                    self.settled = offset
        self.pending.clear()

    def crash(self, mode: CrashMode, disk: SimDisk) -> None:
        pending, self.pending = self.pending, []
        if pending:
            match mode:
                case CrashMode.LOSE_ALL:
                    disk.count("unsynced writes lost")
                case CrashMode.KEEP_ALL:
                    disk.count("unsynced writes kept")
                    self._keep(pending)
                case CrashMode.KEEP_PREFIX:
                    self._keep_prefix(pending, disk)
                case CrashMode.KEEP_SOME:
                    self._keep_some(pending, disk)
        self.current = bytearray(self.durable)

    def _keep(self, writes: Sequence[_Write]) -> None:
        for offset, data in writes:
            _apply(self.durable, offset, data)

    def _keep_prefix(self, writes: Sequence[_Write], disk: SimDisk) -> None:
        """Keep the first writes, and the first sectors of the next one."""
        prng, last = disk.prng, len(writes) - 1
        complete = last if prng.random() < 0.5 else prng.randrange(last + 2)
        self._keep(writes[:complete])
        if complete <= last and writes[complete][1] is not None:
            sectors = _sectors(writes[complete], disk.sector_bytes)
            written = prng.randrange(len(sectors))
            if written:
                disk.count("torn write")
            self._keep(sectors[:written])

    def _keep_some(self, writes: Sequence[_Write], disk: SimDisk) -> None:
        """Keep each sector of each write, and each change of size, or lose it."""
        lost_earlier = False
        for write in writes:
            for sector in _sectors(write, disk.sector_bytes):
                if disk.prng.random() < 0.5:
                    self._keep([sector])
                    if lost_earlier:
                        disk.count("reordered writes")
                else:
                    lost_earlier = True


class SimFile(File):
    """An open file."""

    def __init__(self, disk: SimDisk, content: Content) -> None:
        self._disk = disk
        self._content = content

    def read(self, offset: int, size: int) -> bytes:
        return bytes(self._content.current[offset : offset + size])

    def write(self, offset: int, data: bytes) -> None:
        """Write to the page cache. Only growing a file needs space."""
        if self._disk.alive():
            if offset + len(data) > self.size():
                self._disk.check_space()
            self._content.write(offset, bytes(data))

    def sync(self) -> None:
        """Make all writes durable, or fail once and lose them, as Linux does."""
        if not self._disk.alive():
            return
        self._disk.begin_sync()
        if self._disk.fail_next_sync:
            self._disk.fail_next_sync = False
            self._disk.raised = True
            self._content.pending.clear()
            self._disk.count("sync failed")
            raise OSError(errno.EIO, "the simulated disk failed a sync")
        self._content.sync()

    def size(self) -> int:
        return len(self._content.current)

    def resize(self, size: int) -> None:
        """Extend the file with zeros, durably as ``posix_fallocate`` does, or truncate it."""
        if self._disk.alive():
            is_growing = size > self.size()
            if is_growing:
                self._disk.check_space()
            self._content.write(size, None)
            if is_growing:
                self._content.sync()

    def close(self) -> None:
        """Do nothing."""


class SimFileSystem(FileSystem):
    """One directory."""

    def __init__(self, disk: SimDisk) -> None:
        self._disk = disk
        self._names: dict[str, Content] = {}
        self._durable: dict[str, Content] = {}

    def open(self, name: str) -> File:
        return SimFile(self._disk, self._names.setdefault(name, Content()))

    def names(self) -> Sequence[str]:
        return sorted(self._names)

    def rename(self, old: str, new: str) -> None:
        """Rename a file; durable after ``sync_names``."""
        if self._disk.alive():
            self._names[new] = self._names.pop(old)

    def remove(self, name: str) -> None:
        """Remove a file; durable after ``sync_names``."""
        if self._disk.alive():
            del self._names[name]

    def sync_names(self) -> None:
        if self._disk.alive():
            self._durable = dict(self._names)

    def crash(self, mode: CrashMode) -> None:
        if self._names != self._durable:
            if mode is CrashMode.KEEP_ALL:
                self._durable = dict(self._names)
            elif mode is CrashMode.KEEP_SOME:
                self._keep_some_names()
            else:
                self._disk.count("unsynced names lost")
        self._names = dict(self._durable)
        for name in sorted(self._names):
            self._names[name].crash(mode, self._disk)

    def _keep_some_names(self) -> None:
        for name in sorted({*self._names, *self._durable}):
            if self._names.get(name) is self._durable.get(name):
                continue
            if self._disk.prng.random() < 0.5:
                self._disk.count("unsynced names lost")
            elif name in self._names:
                self._durable[name] = self._names[name]
            else:
                del self._durable[name]

    def durable_contents(self) -> list[Content]:
        """Return the files in use that would survive a crash, sorted by name.

        Damaged files that were set aside (``storage.files``) are not included.
        """
        return [
            self._durable[name]
            for name in sorted(self._durable)
            if self._names.get(name) is self._durable[name] and ".damaged" not in name
        ]


def _apply(data: bytearray, offset: int, new: bytes | None) -> None:
    """Write ``new`` at an offset; resize ``data`` to ``offset`` if ``new`` is None."""
    end = offset if new is None else offset + len(new)
    if end > len(data):
        data.extend(bytes(end - len(data)))
    if new is None:
        del data[offset:]
    else:
        data[offset:end] = new


def _sectors(write: _Write, sector_bytes: int) -> list[_Write]:
    """Split a write at the boundaries of sectors; a change of size stays as it is."""
    offset, data = write
    if data is None:
        return [write]
    sectors: list[_Write] = []
    start = 0
    while start < len(data):
        length = sector_bytes - (offset + start) % sector_bytes
        sectors.append((offset + start, data[start : start + length]))
        start += length
    return sectors
