"""Reads the log of a running member: from its end, and only as far back as a request needs."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import attrs

from consensus.backup.entries import LogFilter, LoggedCommand, split_call
from consensus.backup.history import StoredHistory, paced, read_history, read_in_thread
from consensus.backup.times import offset_changes
from consensus.errors import ReadFailed, Unsupported
from consensus.group.calls import headers
from consensus.group.calls.records import CLOCK_DIFFERENCE_MS
from consensus.group.member import GroupMember
from consensus.types import Committed, Entry

CONTEXT_COMMANDS: Final = 256
"""The commands that are read before the selected ones: a repetition can overtake its call."""
GROWTH: Final = 4
"""The factor by which each further attempt reads more commands."""


class LogReader:
    """Serves one request. It tries the engine's log in memory first, and then reads the files.

    Raises:
        Unsupported: the member has no data directory.
    """

    def __init__(self, group: GroupMember, where: LogFilter) -> None:
        self._engine = group.parts.engine
        if self._engine.data_directory is None:
            raise Unsupported("this member's engine keeps no log on disk")
        self._directory = self._engine.data_directory
        self._where = where
        status = self._engine.status()
        self._log_index = status.log_index
        self._commit_index = min(status.commit_index, status.log_index)
        self._applied = group.parts.applier.applied
        self._offset_ms = group.time.offset_ms
        self._calls = group.call_service.state
        self._errors = {
            index: error
            for adapter in group.router.with_methods.values()
            for stats in adapter.stats.copy().values()
            for index, error in stats.latest_errors.copy()
        }

    async def read(self) -> list[LoggedCommand]:
        """Return the selected entries. A cancellation also ends the work in the thread."""
        count = self._log_index - self._first_needed_index() + CONTEXT_COMMANDS
        while count < self._log_index:
            batches = self._engine.logged_after(self._log_index - count)
            if batches is None:
                break
            found = await read_in_thread(self._select_recent, batches)
            if found is not None:
                return found
            count *= GROWTH
        return await read_in_thread(self._select_stored)

    def _first_needed_index(self) -> int:
        """Return the index after which the answer begins if all entries match."""
        where = self._where
        index = (where.start_index or 1) - 1
        if where.last is not None:
            end_index = min(where.end_index or self._log_index, self._log_index)
            index = max(index, end_index - where.last)
        return min(index, self._applied.index, self._log_index)

    def _select_stored(self) -> list[LoggedCommand]:
        history = read_history(self._directory, self._commit_index)
        if history.damage and history.last_index < self._commit_index:
            raise ReadFailed(history.damage)
        return self._select(history)

    def _select_recent(self, batches: Iterable[Committed]) -> list[LoggedCommand] | None:
        """Return the answer, or None if earlier entries could change it."""
        entries = _entries_of(batches)
        if not entries:
            return None
        base_index = entries[0].index - 1
        history = StoredHistory(self._directory, base_index, entries, self._commit_index, [])
        if not self._knows_times(history):
            return None
        found = self._select(history)
        first_index = self._where.start_index or 0
        if len(found) == self._where.last:
            first_index = found[0].index if found else history.last_index + 1
        if first_index <= base_index + CONTEXT_COMMANDS:
            return None
        examined = paced(entries[first_index - base_index - 1 :])
        if any(self._may_repeat_earlier(entry, entries[0]) for entry in examined):
            return None
        return found

    def _knows_times(self, history: StoredHistory) -> bool:
        """Return whether the offset is constant, and the last applied timestamp is correct.

        Earlier timestamps can be too low only if all ``CONTEXT_COMMANDS`` are from a slow clock.
        """
        entry = history.entry(self._applied.index)
        if entry is None or entry.clock_ms != self._applied.clock_ms:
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
            return (self._calls.index_of_key(header) or entry.index) < first.index
        return False

    def _select(self, history: StoredHistory) -> list[LoggedCommand]:
        if history.base_index <= self._applied.index <= history.last_index:
            history.offset_ms = self._offset_ms
        return [self._with_error(entry) for entry in self._where.select(history)]

    def _with_error(self, entry: LoggedCommand) -> LoggedCommand:
        error = self._errors.get(entry.index)
        return attrs.evolve(entry, error=error) if error else entry


def _entries_of(batches: Iterable[Committed]) -> list[Entry]:
    """Return the commands. As when they are applied, no timestamp is before an earlier one."""
    entries = []
    clock_ms = 0
    for batch in paced(batches):
        for place, command in enumerate(batch.commands):
            clock_ms = max(clock_ms, batch.clocks_ms[place])
            entries.append(Entry(batch.term, batch.index + place, clock_ms, command))
    return entries
