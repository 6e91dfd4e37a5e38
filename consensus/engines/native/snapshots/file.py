"""Writes a snapshot file in jobs, outside the event loop, and reads it back."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from concurrent.futures import Future
from functools import partial
from typing import Final

import attrs

from consensus.errors import ReadFailed, StorageError
from consensus.raft.messages import SnapshotMeta
from consensus.runtime.checksums import extend_crc32c
from consensus.runtime.system.file_errors import file_error
from consensus.statemachine import StateSnapshot
from consensus.storage.jobs import Job, RunJob
from consensus.storage.snapshots import SnapshotStore, SnapshotWriter, StoredMeta, file_name

JOB_BYTES: Final = 1024 * 1024
"""Bytes that are collected for one job, because a machine's chunks may be short."""


class SnapshotFile:
    """An unfinished snapshot. Call ``write`` for each chunk, then ``finish`` or ``abort``.

    ``future`` is that of the last job; it has a ``StorageError`` if any job failed. A caller waits
    for ``backlog`` before the next chunk, so that at most two jobs hold data.
    """

    def __init__(self, store: SnapshotStore, meta: StoredMeta, run: RunJob) -> None:
        self._run = run
        self._writer: SnapshotWriter | None = None
        self._chunks: list[bytes] = []
        self._submitted = 0
        self.size = 0
        self.checksum = 0
        """The CRC-32C of the data so far."""
        self.future = self.backlog = run(
            partial(self._after, None, partial(self._open, store, meta))
        )

    def write(self, chunk: bytes) -> None:
        self._chunks.append(chunk)
        self.size += len(chunk)
        self.checksum = extend_crc32c(self.checksum, bytes(chunk))
        if self.size - self._submitted >= JOB_BYTES:
            self._submit(is_last=False)

    def finish(self) -> None:
        """Make the snapshot durable under its final name."""
        self._submit(is_last=True)
        self.backlog = self.future

    def abort(self) -> None:
        """Remove the file, unless it is complete."""
        self._run(self._remove)

    def _submit(self, *, is_last: bool) -> None:
        job = partial(self._write, self._chunks, is_last=is_last)
        self._chunks, self._submitted, self.backlog = [], self.size, self.future
        self.future = self._run(partial(self._after, self.backlog, job))

    # -- in the thread of snapshots -----------------------------------------------------------

    def _after(self, previous: Future[None] | None, job: Job) -> None:
        if previous is not None:
            previous.result()
        try:
            job()
        except OSError as error:
            self._remove()
            raise file_error("writing a snapshot failed", error) from error

    def _open(self, store: SnapshotStore, meta: StoredMeta) -> None:
        self._writer = store.writer(meta)

    def _write(self, chunks: list[bytes], *, is_last: bool) -> None:
        assert self._writer is not None, "it was finished or aborted"
        self._writer.write(b"".join(chunks))
        if is_last:
            self._writer.finish()
            self._writer = None

    def _remove(self) -> None:
        writer, self._writer = self._writer, None
        if writer is not None:
            with contextlib.suppress(OSError):  # the next start removes the file
                writer.abort()


class SnapshotContents:
    """The data of a verified snapshot in the store. Each iteration reads the file again."""

    def __init__(self, store: SnapshotStore, meta: SnapshotMeta) -> None:
        self._store = store
        self._meta = meta

    def __iter__(self) -> Iterator[bytes]:
        return self._store.contents(self._meta)


@attrs.frozen(eq=False)
class SavedSnapshot(StateSnapshot):
    """A snapshot that this process has written, with the CRC-32C that its data had in memory.

    A transfer's own checksum covers only the network, so it would not reveal a damaged file.
    ``chunks`` raises ``ReadFailed`` before it ends, and the receiver then installs nothing.
    """

    _store: SnapshotStore
    meta: StoredMeta
    _checksum: int

    def chunks(self) -> Iterator[bytes]:
        checksum = 0
        try:
            for chunk in self._store.contents(self.meta.raft):
                checksum = extend_crc32c(checksum, chunk)
                yield chunk
        except StorageError as error:
            raise ReadFailed(str(error)) from error
        if checksum != self._checksum:
            raise ReadFailed(f"snapshot {file_name(self.meta.raft)} does not match its checksum")
