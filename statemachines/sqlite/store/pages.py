"""Snapshots that read the database file while commands continue, without making a copy.

A read transaction keeps SQLite from overwriting the pages that it sees. Each page is in the
database file, or in a frame of the write-ahead log that no checkpoint has copied yet. The snapshot
combines both into an ordinary SQLite file. The formats are those of sqlite.org/walformat.html.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from consensus.errors import SnapshotFailed
from consensus.plugins import SNAPSHOT_CHUNK_BYTES_MAX, FileSnapshot
from consensus.runtime.system.files import READ_AND_SYNC, open_descriptor, pread

_WAL_HEADER_BYTES: Final = 32
_FRAME_HEADER_BYTES: Final = 24
_INDEX_HEADER: Final = struct.Struct("=16xI76xI")
_STEP_FRAMES: Final = 1_000


class Files:
    """Descriptors of an open database.

    Closing one releases the locks of all connections in this process, so they are closed last.
    """

    def __init__(self, path: Path) -> None:
        opened: list[int] = []
        with ExitStack() as on_error:
            for suffix in "", "-wal", "-shm":
                opened.append(open_descriptor(f"{path}{suffix}", READ_AND_SYNC))
                on_error.callback(os.close, opened[-1])
            on_error.pop_all()
        self.database, self.wal, self._index = opened

    def frames(self) -> range:
        """Return the committed frames of the write-ahead log that are not in the database file."""
        committed, copied = _INDEX_HEADER.unpack(pread(self._index, _INDEX_HEADER.size, 0))
        return range(copied, committed)

    def close(self) -> None:
        for descriptor in self.database, self.wal, self._index:
            os.close(descriptor)


class PageSnapshot(FileSnapshot):
    """The database as of a read transaction that began after the last commit.

    Args:
        end_transaction: called by ``release``.
    """

    def __init__(
        self, files: Files, page_bytes: int, page_count: int, end_transaction: Callable[[], object]
    ) -> None:
        self._files = files
        self._page_bytes = page_bytes
        self._page_count = page_count
        self._end_transaction: Callable[[], object] | None = end_transaction
        self._unread = files.frames()
        self._in_wal: dict[int, int] = {}
        """Offsets in the write-ahead log, by the offset of their page in the database."""

    def freeze_steps(self) -> Iterator[None]:
        """Find the newest frame of each page."""
        while self._unread:
            for frame in self._unread[:_STEP_FRAMES]:
                offset = _WAL_HEADER_BYTES + frame * (_FRAME_HEADER_BYTES + self._page_bytes)
                number = int.from_bytes(self._read(self._files.wal, 4, offset))
                self._in_wal[(number - 1) * self._page_bytes] = offset + _FRAME_HEADER_BYTES
            self._unread = self._unread[_STEP_FRAMES:]
            yield

    def chunks(self) -> Iterator[bytes]:
        for _ in self.freeze_steps():
            pass
        page_bytes, total = self._page_bytes, self._page_bytes * self._page_count
        for start in range(0, total, SNAPSHOT_CHUNK_BYTES_MAX):
            size = min(SNAPSHOT_CHUNK_BYTES_MAX, total - start)
            chunk = self._read(self._files.database, size, start).ljust(size, b"\0")
            if newer := [at for at in range(0, size, page_bytes) if start + at in self._in_wal]:
                pages = bytearray(chunk)
                for at in newer:
                    pages[at : at + page_bytes] = self._read(
                        self._files.wal, page_bytes, self._in_wal[start + at]
                    )
                chunk = bytes(pages)
            yield chunk

    def release(self) -> None:
        end, self._end_transaction, self._unread = self._end_transaction, None, range(0)
        if end is not None:
            end()

    def _read(self, descriptor: int, size: int, offset: int) -> bytes:
        if self._end_transaction is None:
            raise SnapshotFailed("the snapshot of the database was released")
        try:
            return pread(descriptor, size, offset)
        except OSError as error:
            raise SnapshotFailed(f"cannot read the database: {error}") from error
