"""Checks that applying the log again gives the state that the member had before its restart.

This needs no other member, and finds what changes on all of them at once, such as a constant.
``hashes.json`` holds the latest hashes. It is not synced: without it, one check is omitted.
"""

from __future__ import annotations

import math
from pathlib import Path
from typing import Any, Final

from consensus.group.checks.problems import Problems
from consensus.group.descriptions.programs import Program
from consensus.group.reports.differences import hash_equally, layouts_of
from consensus.group.reports.table import StateHashes
from consensus.problems import Code, advised
from consensus.storage.json_file import JsonFile

FILE: Final = JsonFile("hashes.json", is_synced=False)


def way_back(*, has_peers: bool) -> str:
    """Return the advice for a member that has applied its log with the wrong program."""
    restart = "restart this member with the previous program"
    return f"{restart}, and then rebuild it" if has_peers else restart


class ReplayCheck:
    """Compares the state with the hashes of the member's last run."""

    def __init__(self, problems: Problems) -> None:
        self._directory: Path | None = None
        self._classes: dict[str, dict[str, list[str]]] = {}
        self._problems = problems
        self.index = math.inf
        """The index after which ``compare`` must be called."""
        self.log_index = math.inf
        """The index up to which the log is from before this start."""
        self.has_changed_program = False
        """Whether the last run has certainly had another program. A constant may go unnoticed."""
        self.has_peers = False
        """Whether another member can supply the state for a rebuild."""
        self._clock_ms = 0
        self._hashes: StateHashes = {}
        self._has_differed = False

    def load(self, directory: Path, program: Program) -> None:
        """Read the hashes in the data directory; ``program`` is the program of this run."""
        self._directory = directory
        self._classes = {name: layouts_of(program, name) for name in program}
        FILE.read(directory, self._parse)

    def _parse(self, stored: dict[str, Any]) -> None:
        if stored["format"] == 1:
            self._hashes = {
                name: dict(parts)
                for name, parts in stored["hashes"].items()
                if hash_equally(stored["classes"][name], self._classes.get(name, {}))
            }
            self._clock_ms, self.index = stored["clock_ms"], int(stored["index"])

    def started(self, log_index: int) -> None:
        """Set ``log_index``. Later commands come from other members."""
        self.log_index = log_index
        if self.index > log_index:
            self.cancel()

    def cancel(self) -> None:
        """Omit the comparison, because the state was replaced or a command was skipped."""
        self.index = math.inf

    def forget_difference(self) -> None:
        """End the problem that ``compare`` has found, because the state was replaced."""
        self._has_differed = False
        self._problems.report("replay", None)

    def compare(self, clock_ms: int, hashes: StateHashes) -> None:
        """Compare the state after the command at ``index``, whose timestamp is ``clock_ms``."""
        names = [
            f"{machine}{part and '.'}{part}"
            for machine, parts in sorted(hashes.items())
            for part, digest in parts.items()
            # Another release of the machine may have other attributes.
            if self._hashes.get(machine, {}).get(part, digest) != digest
        ]
        if names and clock_ms == self._clock_ms:  # otherwise it is another log
            self._has_differed = True
            text = (
                f"the log was applied again, and at index {self.index} {', '.join(names)} is not "
                "as before the restart"
            )
            problem = advised(Code.REPLAY_DIFFERS, text, names, remedy=self._remedy())
            self._problems.report("replay", problem)
        self.cancel()

    def _remedy(self) -> str:
        restart = way_back(has_peers=self.has_peers)
        if self.has_changed_program:
            return f"The program has changed, so {restart}"
        return (
            f"If a constant or a library has changed, {restart}. Otherwise use checking=True to "
            "find the nondeterministic code"
        )

    def can_be_undone(self, applied_index: int) -> bool:
        """Return whether the state is wrong, and only the log leads back to the former one."""
        return self._has_differed and applied_index <= self.log_index

    def save(self, index: int, clock_ms: int, hashes: StateHashes) -> None:
        """Write the hashes for the next start. It blocks for the disk."""
        if index < self.index < math.inf or self.can_be_undone(index):
            return
        stored = {"index": index, "clock_ms": clock_ms, "hashes": hashes, "classes": self._classes}
        FILE.write(self._directory, {"format": 1, **stored})
