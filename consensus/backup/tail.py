"""Decides whether the end of a log describes its entries as the whole log would."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

import attrs

from consensus.backup.history import StoredHistory, paced, split_call
from consensus.backup.times import offset_changes
from consensus.services.deduplication import headers
from consensus.services.deduplication.records import CLOCK_DIFFERENCE_MS
from consensus.types import Committed, Entry, Position

CONTEXT_COMMANDS: Final = 256
"""The commands that are read before the selected ones: a repetition can overtake its call."""
GROWTH: Final = 4
"""The factor by which each further attempt reads more commands."""


@attrs.frozen(kw_only=True)
class LogTail:
    """The end of a log, with the facts that depend on the earlier entries.

    Args:
        applied: the position of a state, either that of a running member or a stored state.
        offset_ms: the offset of the group's time in that state.
        logged_after: see ``Engine.logged_after``.
        index_of_key: returns the index of the first call with a keyed header, or a lower index.
    """

    directory: Path
    last_index: int
    commit_index: int
    applied: Position
    offset_ms: int
    logged_after: Callable[[int], Iterable[Committed] | None]
    index_of_key: Callable[[bytes], int | None]

    def attempts(self, index: int) -> Iterator[Iterable[Committed]]:
        """Yield longer and longer ends of the log. Each has the commands after ``index``."""
        count = self.last_index - min(index, self.applied.index, self.last_index) + CONTEXT_COMMANDS
        while count < self.last_index:
            batches = self.logged_after(self.last_index - count)
            if batches is None:
                return
            yield batches
            count *= GROWTH

    def history_of(self, batches: Iterable[Committed]) -> StoredHistory | None:
        """Return the commands of an attempt; None if their times depend on earlier entries."""
        entries = _entries_of(batches)
        if not entries:
            return None
        base_index = entries[0].index - 1
        history = StoredHistory(self.directory, base_index, entries, self.commit_index, [])
        history.offset_ms = self.offset_ms
        return history if self._knows_times(history) else None

    def has_context(self, history: StoredHistory, first_index: int) -> bool:
        """Return whether no entry from ``first_index`` on repeats a call before the history."""
        if first_index <= history.base_index + CONTEXT_COMMANDS:
            return False
        examined = paced(history.entries[first_index - history.base_index - 1 :])
        return not any(self._may_repeat_earlier(entry, history.entries[0]) for entry in examined)

    def _knows_times(self, history: StoredHistory) -> bool:
        """Return whether the offset is constant, and the last applied timestamp is correct.

        Earlier timestamps can be too low only if all ``CONTEXT_COMMANDS`` are from a slow clock.
        """
        entry = history.entry(self.applied.index)
        if entry is None or entry.clock_ms != self.applied.clock_ms:
            return False
        return not any(offset_changes(history))

    def _may_repeat_earlier(self, entry: Entry, first: Entry) -> bool:
        """Return whether an entry may repeat a call from before the entry ``first``."""
        header, _ = split_call(entry.command)
        if header.startswith(headers.REPEATED_KIND):
            _, sent_ms = headers.REPEATED.unpack_from(header)
            header = header[headers.REPEATED.size :]
            if header.startswith(headers.NUMBERED_KIND):
                return bool(sent_ms <= first.clock_ms + CLOCK_DIFFERENCE_MS)
        if header.startswith(headers.KEYED_KIND):
            return (self.index_of_key(header) or entry.index) < first.index
        return False


def _entries_of(batches: Iterable[Committed]) -> list[Entry]:
    """Return the commands. As when they are applied, no timestamp is before an earlier one."""
    entries = []
    clock_ms = 0
    for batch in paced(batches):
        for place, command in enumerate(batch.commands):
            clock_ms = max(clock_ms, batch.clocks_ms[place])
            entries.append(Entry(batch.term, batch.index + place, clock_ms, command))
    return entries
