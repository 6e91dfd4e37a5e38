"""Writes the content of a backup to a file or a stream, without blocking the event loop."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
from collections.abc import AsyncGenerator, Awaitable, Callable
from pathlib import Path
from typing import Any, BinaryIO, Final

from consensus.backup.file import (
    CHECKSUM_BYTES,
    BackupInfo,
    BackupWriter,
    decode_info,
    storage_errors,
)
from consensus.errors import ConsensusError, DataDamaged, StorageError
from consensus.runtime.concurrency.threads import CLEAN_UP_S, in_thread, open_in_thread

STALL_S: Final = 30.0
"""The time for one file operation. While a backup holds its snapshot, a database's WAL grows."""
SYNC_BYTES_PER_S_MIN: Final = 100_000
"""The last operation syncs and reads the whole file, and gets further time at this rate."""


async def unless_stalled[T](operation: Awaitable[T], path: object, further_s: float = 0.0) -> T:
    """Return the result of a file operation; raise ``StorageError`` if its volume hangs."""
    try:
        async with asyncio.timeout(STALL_S + further_s):
            return await operation
    except TimeoutError:
        raise stalled(path) from None


def stalled(path: object) -> StorageError:
    """Return the error for a volume that hangs."""
    return StorageError(f"the volume of {path} does not answer")


async def on_disk[T](function: Callable[..., T], *arguments: Any) -> T:
    """Run a file operation in a thread. A cancellation lets it end, so that a stop is complete."""
    future = in_thread(function, *arguments)
    await _wait_for_end(future, None)
    return future.result()


async def _wait_for_end(operation: asyncio.Future[Any], timeout_s: float | None) -> None:
    try:
        await asyncio.wait([operation], timeout=timeout_s)
    except asyncio.CancelledError:
        # The caller gets the cancellation, so asyncio must not log the operation's error.
        operation.add_done_callback(lambda done: done.exception())
        await asyncio.wait([operation], timeout=CLEAN_UP_S)
        raise
    if operation.done():
        operation.result()


async def save_backup(path: Path | str | BinaryIO, blocks: AsyncGenerator[bytes]) -> BackupInfo:
    """Write the content of a backup, and verify it."""
    async with contextlib.aclosing(blocks):
        if not isinstance(path, str | os.PathLike):
            return await _send(path, blocks)
        opening = open_in_thread(lambda: BackupWriter(path), BackupWriter.__exit__)
        writer = await unless_stalled(opening, path)
        try:
            size = 0
            async for block in blocks:
                await unless_stalled(on_disk(writer.write, block), path)
                size += len(block)
            return await unless_stalled(on_disk(writer.finish), path, size / SYNC_BYTES_PER_S_MIN)
        finally:
            await _wait_for_end(in_thread(writer.__exit__), CLEAN_UP_S)


async def _send(stream: BinaryIO, blocks: AsyncGenerator[bytes]) -> BackupInfo:
    """Write to a stream, which cannot be read back. The checksum follows only if it is correct."""

    def write(data: bytes) -> None:
        with storage_errors("cannot write the backup"):
            stream.write(data)
            stream.flush()

    checksum, beginning, held = hashlib.sha256(), b"", b""
    try:
        async for block in blocks:
            received = held + block
            data, held = received[:-CHECKSUM_BYTES], received[-CHECKSUM_BYTES:]
            await in_thread(write, data)
            checksum.update(data)
            if beginning.count(b"\n") < 2:
                beginning += data
    except ConsensusError as error:
        if not beginning:
            raise
        # With this class of error no client continues with another member's backup.
        raise StorageError(f"the backup is incomplete, so discard the output: {error}") from None
    if checksum.digest() != held:
        raise DataDamaged("the backup has a wrong checksum, so discard the output")
    await in_thread(write, held)
    return decode_info(beginning.split(b"\n", 2)[1])
