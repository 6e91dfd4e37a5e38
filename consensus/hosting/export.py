"""Takes a backup of a running member."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import json
from collections.abc import AsyncGenerator
from typing import Final

from consensus.errors import ReadFailed
from consensus.hosting.backup import BackupInfo, encode_backup
from consensus.hosting.runner import Runner
from consensus.machines.machine_record import FILE_NAME
from consensus.node.node import Node
from consensus.storage.directory import stored_group
from consensus.types import Consistency, Position

BLOCK_BYTES: Final = 512 * 1024


async def backup_blocks(
    runner: Runner, consistency: Consistency, timeout_s: float
) -> AsyncGenerator[bytes, None]:
    """Yield the content of a backup file. The member applies commands meanwhile."""
    if consistency is Consistency.LINEARIZABLE:
        await runner.wait_ready(timeout_s)
    elif runner.is_catching_up:
        raise ReadFailed("this member has not received the state yet: use another one")
    node = runner.node
    position, snapshot = await node.take_snapshot()
    try:
        block = bytearray()
        for chunk in encode_backup(_describe(node, position), snapshot.chunks()):
            block += chunk
            if len(block) >= BLOCK_BYTES:
                yield bytes(block)
                block.clear()
            await asyncio.sleep(0)
        yield bytes(block)
    finally:
        snapshot.release()


def _describe(node: Node, position: Position) -> BackupInfo:
    machine = stored = None
    if (directory := node.engine.data_directory) is not None:
        stored = stored_group(directory)
        with contextlib.suppress(FileNotFoundError):
            machine = json.loads((directory / FILE_NAME).read_text())
    return BackupInfo(
        index=position.index,
        term=position.term,
        clock_ms=position.clock_ms,
        created=datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds"),
        cluster=stored.cluster if stored else "",
        members={member.id: member.address for member in node.engine.status().members},
        machine=machine,
    )
