"""Checks that applying the log again gives the state that the member had before its restart.

This needs no other member, and finds what changes on all of them at once, such as a constant.
``hashes.json`` holds the latest hashes. It is not synced: without it, one check is omitted.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from consensus.problems import Code, Problem, advised
from consensus.services.checks.problems import Problems
from consensus.services.descriptions.programs import Program
from consensus.services.reports.differences import hash_equally, layouts_of
from consensus.services.reports.table import StateHashes
from consensus.storage.json_file import JsonFile

FILE: Final = JsonFile("hashes.json", is_synced=False)


class ReplayCheck:
    """Compares the state with the hashes of the member's last run, and reports a wrong replay.

    The *way back* from a wrong replay is to apply the same log with the previous program. While it
    is advised, the file keeps the hashes from before that replay, so that they confirm the result.
    """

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
        self.on_difference: Callable[[str, Sequence[tuple[str, str]]], None] | None = None
        """Gets the description of a wrong replay, and each machine and part that differs."""
        self._clock_ms = 0
        self._hashes: StateHashes = {}
        self._has_differed = False
        self._reported: dict[str, Problem] = {}
        """The problems of this run's replay by topic, without their remedies."""
        self._has_way_back = True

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
        """End the problems of the replay, because the state was replaced."""
        self._has_differed = False
        while self._reported:
            self._problems.report(self._reported.popitem()[0], None)

    def report_changed_code(self, command: str, cause: str) -> None:
        """Report that calls of a command were applied again with other code."""
        self._has_way_back = True  # no snapshot has these calls yet
        self._report(f"replay: {command}", Problem(Code.REPLAYED_WITH_NEW_CODE, cause))

    def note_applied(self, index: int) -> None:
        """End the way back if a shutdown would save the wrong state, and no rebuild can follow."""
        if self._reported.keys() == {"replay"} and index > self.log_index and not self.has_peers:
            self.end_way_back()

    def end_way_back(self) -> None:
        """Stop advising the previous program, also for a difference that is found later."""
        if self._has_way_back:
            self._has_way_back = False
            for topic, problem in self._reported.items():
                self._report(topic, problem)

    def _report(self, topic: str, problem: Problem) -> None:
        self._reported[topic] = problem
        remedy = self._remedy(problem.code)
        self._problems.report(
            topic, advised(problem.code, problem.text, problem.subjects, remedy=remedy)
        )

    def compare(self, clock_ms: int, hashes: StateHashes) -> None:
        """Compare the state after the command at ``index``, whose timestamp is ``clock_ms``."""
        differing = [
            (machine, part)
            for machine, parts in sorted(hashes.items())
            for part, digest in parts.items()
            # Another release of the machine may have other attributes.
            if self._hashes.get(machine, {}).get(part, digest) != digest
        ]
        if differing and clock_ms == self._clock_ms:  # otherwise it is another log
            self._has_differed = True
            names = [f"{machine}{part and '.'}{part}" for machine, part in differing]
            text = (
                f"the log was applied again, and at index {self.index} {', '.join(names)} is not "
                "as before the restart"
            )
            self._report("replay", Problem(Code.REPLAY_DIFFERS, text, names))
            if self.on_difference is not None:
                self.on_difference(text, differing)
        self.cancel()

    def _remedy(self, code: Code) -> str:
        if not self._has_way_back:
            repair = "rebuild it with the group's program" if self.has_peers else "restore a backup"
            return (
                "This can no longer be undone. If the member's state is right, restart the member. "
                f"Otherwise {repair}"
            )
        restart = "restart this member with the previous program"
        restart += ", and then rebuild it" if self.has_peers else ""
        if code is Code.REPLAYED_WITH_NEW_CODE:
            return f"If that code has the same effect, restart the member. Otherwise {restart}"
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
        if index < self.index < math.inf or (self._reported and self._has_way_back):
            return
        stored = {"index": index, "clock_ms": clock_ms, "hashes": hashes, "classes": self._classes}
        FILE.write(self._directory, {"format": 1, **stored})
