"""Maps log indexes to command indexes and back.

A log entry may hold many commands, or none (a new leader's no-op, a change of members), so the
index of an entry in the Raft log differs from the number of commands up to it.
"""

from __future__ import annotations

import bisect
from collections.abc import Sequence

from consensus.engines.native.proposals.batches import entry_command_count
from consensus.raft.messages import LogEntry


class IndexMap:
    """The index map of one log. Its base is the last entry before the log."""

    def __init__(self, base_log_index: int, base_command_index: int) -> None:
        self._base_log_index = base_log_index
        self._last_commands = [base_command_index]
        """Index of the last command up to each entry, from the base on."""
        self._ends = [0]
        """Bytes of all data up to each entry."""

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Add entries; the first one replaces all entries at and after its index."""
        if not entries:
            return
        last_commands = self._last_commands
        del last_commands[entries[0].index - self._base_log_index :]
        del self._ends[len(last_commands) :]
        command_index = last_commands[-1]
        for entry in entries:
            command_index += entry_command_count(entry)
            last_commands.append(command_index)
            self._ends.append(self._ends[-1] + len(entry.data))

    def compact(self, log_index: int) -> None:
        """Remove entries up to ``log_index``."""
        del self._last_commands[: log_index - self._base_log_index]
        del self._ends[: log_index - self._base_log_index]
        self._base_log_index = log_index

    def bytes_up_to(self, log_index: int) -> int:
        """Return the size of the log up to one of its entries."""
        return self._ends[log_index - self._base_log_index] - self._ends[0]

    def last_log_index_before(self, size_bytes: int) -> int:
        """Return the last entry after which the log has ``size_bytes``; at least the base."""
        offset = bisect.bisect_right(self._ends, self._ends[-1] - size_bytes) - 1
        return self._base_log_index + max(0, offset)

    def command_index_at(self, log_index: int) -> int:
        """Return the index of the last command up to an entry.

        Before the base it is that of the base, after the log that of the last entry.
        """
        offset = min(max(0, log_index - self._base_log_index), len(self._last_commands) - 1)
        return self._last_commands[offset]

    def log_index_of(self, command_index: int) -> int:
        """Return the log index of the entry that holds a command; at least the base.

        The next command that will be proposed counts as the entry after the last one.
        """
        return self._base_log_index + bisect.bisect_left(self._last_commands, command_index)

    def last_log_index_covered(self, command_index: int) -> int:
        """Return the last entry with only commands up to ``command_index``; at least the base.

        Entries without commands that follow it do not count.
        """
        last_commands = self._last_commands
        offset = bisect.bisect_left(last_commands, command_index)
        if offset == len(last_commands) or last_commands[offset] > command_index:
            whole = last_commands[max(0, offset - 1)]
            offset = bisect.bisect_left(last_commands, whole)
        return self._base_log_index + offset
