"""Writes the content of a backup to a file or a stream, without blocking the event loop."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
from collections.abc import AsyncGenerator, Callable
from pathlib import Path
from typing import Any, BinaryIO, Final, TypeVar

from consensus.backup.file import (
    CHECKSUM_BYTES,
    BackupInfo,
    BackupWriter,
    decode_info,
    storage_errors,
)
from consensus.errors import ConsensusError, DataDamaged, StorageError
from consensus.runtime.threads import in_thread

CLEAN_UP_S: Final = 5.0
"""How long a cancelled backup waits for an operation on its disk, which may not answer at all."""

T = TypeVar("T")


async def on_disk(function: Callable[..., T], *arguments: Any) -> T:
    """Run a file operation in a thread. A cancellation lets it end, so that a stop is complete."""
    future = in_thread(function, *arguments)
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        await asyncio.wait([future], timeout=CLEAN_UP_S)
        raise


async def save_backup(
    path: Path | str | BinaryIO, blocks: AsyncGenerator[bytes, None]
) -> BackupInfo:
    """Write the content of a backup, and verify it."""
    async with contextlib.aclosing(blocks):
        if not isinstance(path, str | os.PathLike):
            return await _send(path, blocks)
        writer = await on_disk(BackupWriter, path)
        try:
            async for block in blocks:
                await on_disk(writer.write, block)
            return await on_disk(writer.finish)
        finally:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CLEAN_UP_S):
                    await in_thread(writer.__exit__)


async def _send(stream: BinaryIO, blocks: AsyncGenerator[bytes, None]) -> BackupInfo:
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
