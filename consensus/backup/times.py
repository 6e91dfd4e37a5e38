"""The time of each logged command, as ``context.now()`` had it.

That is the entry's ``clock_ms`` and the group's offset, which changes when clocks are stepped.
"""

from __future__ import annotations

import bisect
import contextlib
import json
from collections.abc import Iterable, Iterator
from operator import itemgetter

from consensus.backup.history import StoredHistory, paced
from consensus.deployment.switch.entries import without_program_headers
from consensus.errors import InvalidCommand, StorageError
from consensus.machines.signatures.encoding import decode_call, prefix_of
from consensus.machines.state.frames import read_sections
from consensus.member.durable import read_checkpoint
from consensus.services.deduplication import headers
from consensus.services.time.schedule import TIME
from consensus.types import Entry, Position


class LogTimes:
    """The times of the entries of one log, in milliseconds since the epoch."""

    def __init__(self, history: StoredHistory) -> None:
        changes = list(offset_changes(history))
        first_change, _, replaces = changes[0] if changes else (history.last_index + 1, 0, False)
        # A snapshot is verified, which reads the whole state. A running member needs none if its
        # offset has not changed, or if the first entry replaces the offset, as after a restore.
        is_replaced = replaces and first_change == history.base_index + 1
        if history.offset_ms is not None and (not changes or is_replaced):
            offset_ms = history.offset_ms
        else:
            offset_ms = _first_offset_ms(history, first_change)
        self._offsets = [(0, offset_ms)]
        """Each offset with the index from which it applies."""
        for index, new_ms, may_go_back in changes:
            offset_ms = new_ms if may_go_back else max(offset_ms, new_ms)
            self._offsets.append((index, offset_ms))

    def date_ms(self, at: Entry | Position) -> int:
        """Return the time of a command; 0 for the initial state."""
        place = bisect.bisect_right(self._offsets, at.index, key=itemgetter(0)) - 1
        return at.clock_ms and at.clock_ms + self._offsets[place][1]


def offset_changes(history: StoredHistory) -> Iterator[tuple[int, int, bool]]:
    """Yield the index and the offset of each change, and whether it may reduce the offset."""
    prefix = prefix_of(TIME)
    for entry in paced(history.entries):
        if prefix in entry.command and b'"offset_ms"' in entry.command:
            with contextlib.suppress(InvalidCommand, KeyError):
                _, command = headers.split(without_program_headers(entry.command))
                if command.startswith(prefix):
                    arguments = decode_call(command[len(prefix) :]).arguments
                    yield entry.index, arguments["offset_ms"], arguments.get("back", True)


def _first_offset_ms(history: StoredHistory, first_change: int) -> int:
    """Return the offset at the start of the log, from a state before its first change, or 0."""
    if not history.base_index:
        return 0
    for snapshot in history.snapshots:
        if history.base_index <= snapshot.position.index < first_change:
            with contextlib.suppress(StorageError, OSError):  # damaged, or removed by its member
                return stored_offset_ms(snapshot.chunks())
    checkpoint = read_checkpoint(history.directory)
    if checkpoint and checkpoint.position.index < first_change:
        return stored_offset_ms(checkpoint.chunks)
    return 0


def stored_offset_ms(chunks: Iterable[bytes]) -> int:
    """Return the offset of the group's time in the data of a snapshot."""
    for section in read_sections(chunks):
        if section.name == TIME:
            _, head = json.loads(next(section.chunks).partition(b"\n")[0])
            return int(head["offset_ms"])
    return 0
