"""Finds the logged commands that a switch has dropped, and the programs that ran the others."""

from __future__ import annotations

import bisect
from collections.abc import Collection, Iterator
from operator import attrgetter
from typing import NamedTuple

from consensus.backup.history import StoredHistory, paced
from consensus.deployment.switch.entries import (
    LOGGED_STEPS,
    LabelledCommand,
    digest_of,
    read_entry,
)
from consensus.deployment.switch.rules import Kind, SwitchState, SwitchStep
from consensus.storage.program_record import Digests, ProgramRecord, is_same_program


def dropped_by_begins(history: StoredHistory) -> list[range]:
    """Return the indexes that a Begin drops although they precede it."""
    decided = set()
    ranges = []
    for entry in history.entries:
        step = read_entry(entry.command) if entry.command.startswith(LOGGED_STEPS) else None
        if isinstance(step, SwitchStep) and step.decides(step.after) and step.after not in decided:
            decided.add(step.after)
            is_known = step.drops_after >= max(1, history.base_index)
            if is_known and entry.index <= history.commit_index:
                ranges.append(range(step.drops_after + 1, entry.index))
    return ranges


def dropped_indexes(history: StoredHistory) -> set[int]:
    """Return the commands that a switch is known to have dropped."""
    recorded = ProgramRecord.read(history.directory).switches
    states = {index: SwitchState(*fields) if fields else None for index, fields in recorded.items()}
    state: SwitchState | None = SwitchState()
    if history.base_index:
        state = states.get(max((key for key in states if key <= history.base_index), default=0))
    dropped = set()
    before_begin = dropped_by_begins(history)
    for entry in paced(history.entries):
        content = read_entry(entry.command)
        if any(entry.index in indexes for indexes in before_begin):
            if isinstance(content, LabelledCommand) and content.kind is not Kind.FRAMEWORK:
                dropped.add(entry.index)
        elif isinstance(content, SwitchStep):
            state = states.get(entry.index) or (
                state.after(content, entry.index) if state else None
            )
        elif state and state.drops(content.kind, has_label=content.has_label(state.label)):
            dropped.add(entry.index)
    return dropped


class ReplayedProgram(NamedTuple):
    """The program of a replay. ``code`` is its ``code_digest`` if it has the default label."""

    digests: Digests
    code: str


class ProgramCheck:
    """Compares the program of a replay with the programs that have run the logged commands.

    A program that the member has never run counts as a correction of the member's last program.

    Args:
        history: the log.
        program: the program of the replay.
        omitted: the indexes of the commands that the replay does not run.
    """

    def __init__(
        self, history: StoredHistory, program: ReplayedProgram, omitted: Collection[int]
    ) -> None:
        self._history = history
        self._program = program.digests
        self._omitted = omitted
        self._record = ProgramRecord.read(history.directory)
        self._own_labels: set[str] = set()
        if program.code:
            labels = self._record.labels_with_code(program.code, self._program["label"])
            self._own_labels = {*labels, digest_of("").hex()}

    def _as_own(self, program: Digests) -> Digests:
        """Return the replay's program for one that differs only in its default label."""
        relabelled = program | {"label": self._program["label"]}
        is_own = program.get("label") in self._own_labels
        return relabelled if is_own and is_same_program(self._program, relabelled) else program

    def refusal(self, after_index: int, last_index: int) -> str:
        """Return why these commands must not run unless the user asks for that, or ""."""
        recorded = [self._as_own(period.program) for period in self._record.periods]
        is_known = any(is_same_program(self._program, each) for each in recorded)
        program = self._program if is_known else self._last_program()
        indexes = self._run_by_others(program, after_index, last_index)
        if not indexes:
            return ""
        index, first = self._first_period(after_index, last_index)
        return (
            f"another program has run some of these commands. First extract --index {index} with "
            f"{self._describe(first)}. Pass the result to the next program as --from-backup. To "
            f"run all commands with this program, add --rerun-from {indexes[0]}"
        )

    def _first_period(self, after_index: int, last_index: int) -> tuple[int, Digests]:
        """Return the last index before a second program has run, and the first program."""
        programs = self._programs(range(after_index + 1, last_index + 1))
        end_index, first = next(programs)
        for index, program in programs:
            if not is_same_program(first, program):
                break
            end_index = index
        return end_index, first

    def _describe(self, program: Digests) -> str:
        if is_same_program(self._program, program):
            return "this program"
        for label, *_ in filter(None, self._record.switches.values()):
            if label and digest_of(label).hex() == program["label"]:
                return f"the program {label!r}"
        return "the program that ran at that index"

    def warning(self, after_index: int, last_index: int) -> str:
        """Return why these commands may have other effects than they had in the group, or ""."""
        if indexes := self._run_by_others(self._program, after_index, last_index):
            return (
                f"another program has run the command at index {indexes[0]}, so the commands from "
                "that index on can have other effects than they had in the group"
            )
        if self._record.periods:
            last_index = min(last_index, self._record.complete_after)
        for index, _ in self._programs(range(after_index + 1, last_index + 1)):
            return (
                f"the directory does not record which program has run the command at index "
                f"{index}. If the program has changed since then, use --from-backup with a later "
                "backup"
            )
        return ""

    def _run_by_others(self, program: Digests, after_index: int, last_index: int) -> list[int]:
        programs = self._programs(range(after_index + 1, last_index + 1))
        return [index for index, other in programs if not is_same_program(program, other)]

    def _last_program(self) -> Digests:
        if not self._record.periods:
            return {}
        period = self._record.periods[-1]
        newest_first = range(self._history.commit_index, period.after_index, -1)
        return next((program for _, program in self._programs(newest_first)), period.program)

    def _programs(self, indexes: range) -> Iterator[tuple[int, Digests]]:
        """Yield each index at which a program has run, and what is known of that program."""
        periods = self._record.periods
        for index in indexes:
            entry = self._history.entry(index)
            if entry is None:
                return
            content = read_entry(entry.command)
            if not isinstance(content, LabelledCommand):
                continue
            if content.kind is Kind.FRAMEWORK or index in self._omitted:
                continue
            count = bisect.bisect_left(periods, index, key=attrgetter("after_index"))
            recorded = periods[count - 1].program if count else {}
            logged = {"label": content.digest.hex()}
            # A member that has missed a switch has commands of programs that it has not run.
            ran = recorded | logged if is_same_program(recorded, logged) else logged
            yield index, self._as_own(ran)
