"""Finds the command that kills a member's process or never returns.

Such a command stops the member again at every startup, and leaves no exception to report. So during
a replay, the member writes the indexes of each batch to a file before it applies them. To narrow
that down to one command, it applies the suspects one at a time: the last commands in the log, and
those that the file named at startup.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from consensus.errors import StorageError
from consensus.runtime.logs import get_logger
from consensus.services.failures.notes import read_applying, write_applying

log = get_logger(__name__)

LAST_COMMANDS: Final = 16


class WrongReplay(StorageError):
    """Ends a replay that has given another state. The current command is no suspect."""


class ReplayProgress:
    """Keeps that file in ``directory`` up to date until ``log_index``, the log's end at startup.

    ``fix`` says how to deploy a correction of this member's program.
    """

    def __init__(self, directory: Path | None, log_index: int, fix: str) -> None:
        self._directory = directory
        self._fix = fix
        self._unreached = recorded = read_applying(directory)
        self.last_index = 0 if directory is None else max(log_index, recorded.stop - 1)
        """Later commands are not recorded, unless they stop the member with an exception."""
        self._singles = (recorded, range(self.last_index - LAST_COMMANDS + 1, self.last_index + 1))
        if len(recorded) == 1:
            path = shlex.quote(str(directory))
            log.warning(
                "the last run has ended at a command. If the command stops this member again, "
                f"stop the member and run `raftyard skip {recorded[0]} --data-dir {path}`. "
                "If the other members work, replace this member instead: a skip removes the "
                "command's effect from them too"
            )

    def next_part(self, indexes: range, marked: Iterable[int]) -> range:
        """Return the first ``indexes`` to apply together. Marked and suspect commands run alone."""
        first = indexes[0]
        starts = [max(first, each.start) for each in self._singles if each and first < each.stop]
        stop = min([indexes.stop, *starts, *(each for each in marked if each >= first)])
        return range(first, max(stop, first + 1))

    def record(self, indexes: range) -> None:
        """Record that the member is applying these commands, or none."""
        write_applying(self._directory, indexes)

    def begin(self, indexes: range) -> None:
        """Record that these commands are about to run."""
        if len(indexes) == 1 and indexes == self._unreached:
            # Only now is it certain that the command belongs to a program with this label.
            self._unreached = range(0)
            log.warning(
                f"the command at index {indexes[0]} runs again. If it stops all members, prefer a "
                f"fix to a skip, after which a periodic timer would run again. {self._fix}"
            )
        self.record(indexes)
