"""Brings the state machine to a position in the log when a member starts."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable
from pathlib import Path

from consensus.engine import EngineHost
from consensus.engines.pysyncobj.config import GROUP_ID
from consensus.engines.pysyncobj.delivery import Delivery
from consensus.engines.pysyncobj.frames import decode_entry
from consensus.engines.pysyncobj.journal import REMEDY, SegmentJournal
from consensus.engines.pysyncobj.snapshot_file import open_snapshot
from consensus.errors import StorageError
from consensus.runtime.concurrency.steps import wait_step
from consensus.types import Position


async def restore_machine(host: EngineHost, directory: Path, journal: SegmentJournal) -> Delivery:
    """Discard a machine that is not in this log, and restore an empty one from the snapshot."""
    reader = open_snapshot(directory, journal)
    base = Position(group_id=GROUP_ID)
    try:
        if reader is not None:
            for _ in reader.verify_steps():
                await asyncio.sleep(0)
            base = reader.header.position
            journal.start_with(reader.header.previous, reader.header.last)
        position = host.position()
        reason = _find_mismatch(position, base, journal) if position.index else ""
        if reason:
            host.discard(reason)
            position = Position()
        if not position.index and reader is not None:
            for step in host.restore_steps(base, reader.chunks()):
                await wait_step(step)
    finally:
        if reader is not None:
            reader.close()
    delivery = Delivery(host, base, position if position.index > base.index else None)
    delivery.logged_index = base.index + _count_commands(journal[2 if base.index else 0 :])
    return delivery


def _count_commands(entries: Iterable[tuple[bytes, int, int]]) -> int:
    commands = 0
    with contextlib.suppress(StorageError):  # the member halts at that entry
        for command, _, _ in entries:
            frame = decode_entry(command)
            commands += len(frame.proposals) if frame is not None else 0
    return commands


def _find_mismatch(position: Position, base: Position, journal: SegmentJournal) -> str:
    """Return why a machine's position is not in this log; empty if it is.

    ``base`` is the position of the snapshot, whose last two entries the log begins with.
    """
    machine = f"the machine is at index {position.index} of term {position.term}"
    if position.group_id != base.group_id:
        return f"{machine} of group {position.group_id}; this log is of group {base.group_id}"
    if position.index < base.index:
        return f"{machine}; this log begins after index {base.index}"
    command_index, term = base.index, base.term
    entries = iter(journal[2 if base.index else 0 :])
    while command_index < position.index:
        entry = next(entries, None)
        if entry is None:
            return f"{machine}; this log ends at index {command_index}"
        command, log_index, term = entry
        try:
            frame = decode_entry(command)
        except StorageError as error:
            raise StorageError(f"log entry {log_index} cannot be read: {error}. {REMEDY}") from None
        command_index += len(frame.proposals) if frame is not None else 0
    return "" if term == position.term else f"{machine}; this log has term {term} there"
