"""An operator who reads the status of each member, and does only what it says.

The operator knows the published programs and their failed starts, and nothing about the switch. So
a history fails if a status gives no advice, or advice that does not lead to a working group.
"""

from __future__ import annotations

import contextlib
import enum
import re
import time
from collections.abc import Iterator
from typing import NamedTuple

from consensus import ConsensusError
from consensus.problems import Code
from consensus.testing.lifecycle.run import TIMEOUT_S, Extension
from tests.lifecycle.switches.programs import LATE_DEFECTS, Program
from tests.lifecycle.switches.run import SwitchRun

PROGRAM = r"the program (?:'(?P<label>\w+)'|without a label)"
CODES = (Code.SWITCH_OPEN, Code.LABEL_DIFFERS, Code.MIGRATION_FAILED)
ELECTIONS_BEFORE_ACTING = 1.5
"""Advice must last for so many election timeouts, because members learn of changes with a delay."""
REQUEST_TIMEOUT_S = 5


class Remedy(enum.IntEnum):
    """The operator applies the first kind that any status names."""

    START_NAMED = enum.auto()
    AFTER_FAILED_MIGRATION = enum.auto()
    AFTER_FAILED_TRIAL = enum.auto()
    START = enum.auto()


PATTERNS = (
    (Remedy.START_NAMED, rf"[Ss]tart (?P<members>\w+) with {PROGRAM},? and follow its status"),
    (Remedy.AFTER_FAILED_MIGRATION, r"[Ss]witch to a corrected program with another label"),
    (
        Remedy.AFTER_FAILED_TRIAL,
        rf"with a corrected program, or run `raftyard switch --abort` and .* with {PROGRAM}",
    ),
    (Remedy.START, rf"Start it with {PROGRAM}"),
    (Remedy.START, rf"switch to {PROGRAM}\. Restart (?P<members>\w+(, \w+)*) with that program"),
)


class Advice(NamedTuple):
    remedy: Remedy
    member: str
    label: str


class Operator(Extension):
    """Acts while the test waits for the group."""

    def __init__(self, run: SwitchRun) -> None:
        self._run = run
        self.goes_back = True
        """Whether it prefers the former program to a corrected program."""
        self._since_s: dict[Advice, float] = {}

    def _read(self) -> Iterator[Advice]:
        statuses = self._run.problems()
        for name, problems in statuses.items():
            has_failed = any(problem.code is Code.MIGRATION_FAILED for problem in problems)
            for remedy, pattern in PATTERNS:
                found = re.search(pattern, "\n".join(problems))
                if not found or (remedy is Remedy.AFTER_FAILED_MIGRATION and not has_failed):
                    continue
                fields = found.groupdict("")
                for member in statuses.keys() & fields.get("members", name).split(", "):
                    yield Advice(remedy, member, fields.get("label", ""))

    def intervene(self) -> None:
        run = self._run
        now_s = time.monotonic()
        shown = () if "begin_switch" in run.in_progress() else self._read()
        self._since_s = {advice: self._since_s.get(advice, now_s) for advice in shown}
        pause_s = ELECTIONS_BEFORE_ACTING * run.election_s
        advice = sorted(key for key, since_s in self._since_s.items() if since_s + pause_s < now_s)
        if not advice:
            return
        self._since_s = {}
        first = advice[0]
        run.remedies.append(f"{first.remedy.name} {first.member} {first.label!r}")
        with contextlib.suppress(ConsensusError):  # the status will show what remains to be done
            match first.remedy:
                case Remedy.AFTER_FAILED_MIGRATION:
                    self._switch_again(first.member)
                case Remedy.AFTER_FAILED_TRIAL:
                    self._end_failed_trial(first.member, run.program(first.label))
                case Remedy.START_NAMED:
                    run.counts["event former program started"] += 1
                    self._install([first.member], run.program(first.label))
                case Remedy.START:
                    names = [other.member for other in advice if other.label == first.label]
                    self._start(names, run.program(first.label))

    def _start(self, names: list[str], program: Program) -> None:
        run = self._run
        if program not in run.refused:
            self._install(names, program)
        elif self.goes_back:
            run.group.replicas[names[0]].abort_switch(REQUEST_TIMEOUT_S)
        else:
            self._correct(program)

    def _end_failed_trial(self, name: str, former: Program) -> None:
        run = self._run
        failed = run.installed[name]
        # A late defect fails a trial only by a crash, and another member may pass Migrate with it.
        if self.goes_back or failed.defect in LATE_DEFECTS:
            run.group.replicas[name].abort_switch(REQUEST_TIMEOUT_S)
            self._install(list(run.problems()), former)
            run.counts["event failed trial aborted"] += 1
        else:
            self._correct(failed)
            run.counts["event failed trial corrected"] += 1

    def _correct(self, failed: Program) -> None:
        """Start all members with a corrected program that has the same label."""
        run = self._run
        corrected = failed.corrected()
        run.programs = [corrected if program == failed else program for program in run.programs]
        self._restart(list(run.problems()), corrected)

    def _switch_again(self, name: str) -> None:
        """Switch to another label. The former program counts as a correction, unless refused."""
        run = self._run
        replica = run.group.replicas[name]
        if self.goes_back and not run.is_outdated(run.default):
            self.goes_back = False
            program = run.default
        else:
            last = run.programs[-1]
            is_used = last.defect or last == run.installed[name]
            program = run.publish("constant") if is_used else last
        run.requested.add(program.label)
        replica.begin_switch(program.label, REQUEST_TIMEOUT_S)
        self._install(list(run.problems()), program)
        run.counts["event failed migration corrected"] += 1

    def _install(self, names: list[str], program: Program) -> None:
        """Restart only members with another program, so that a restart hides no stalled switch."""
        if others := [name for name in names if self._run.installed[name] != program]:
            self._restart(others, program)

    def _restart(self, names: list[str], program: Program) -> None:
        run = self._run
        members = [run.members[name] for name in names]
        run.install(members, program)
        for member in members:
            if member.name not in run.group.replicas:
                run.start(member)

    def conclude(self) -> None:
        run = self._run
        run.until(4, "switch does not end", self._obstacle)
        run.settle()
        run.default = run.installed[run.member(0).name]
        run.sell()

    def _obstacle(self) -> str:
        """A member that has not caught up may not know of a switch yet, so read twice."""
        if obstacle := self._open_switch():
            return obstacle
        for replica in self._run.group.replicas.values():
            replica.wait_ready(TIMEOUT_S)
        return self._open_switch()

    def _open_switch(self) -> str:
        statuses = self._run.problems()
        is_open = any(problem.code in CODES for found in statuses.values() for problem in found)
        return self._run.describe() if is_open else ""
