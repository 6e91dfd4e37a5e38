"""An operator who reads the status of each member, and does only what it says.

The operator knows the published programs and their failed starts, and nothing about the switch. If
a status blames the code, the operator can correct it. A correction has a label of its own, unless
the advice has a line that pins one. So a history fails if a status gives no advice, or advice that
does not lead to a working group.
"""

from __future__ import annotations

import enum
import re
import time
from collections.abc import Iterator
from typing import NamedTuple

from consensus import ConsensusError
from consensus.errors import GroupUnhealthy
from consensus.problems import Code, Problem
from consensus.testing.lifecycle.run import TIMEOUT_S, Extension
from tests.lifecycle.switches.deployment import switch_command
from tests.lifecycle.switches.load import Load
from tests.lifecycle.switches.programs import FLAWS, LATE_DEFECTS, Defect, Program
from tests.lifecycle.switches.run import SwitchRun

PROGRAM = r"the program (?:'(?P<label>\w+)'|without a label)(?: \(undo the edit\))?"
LABEL_LINE = re.compile(r'label="(\w*)"')
EQUAL_STATES = re.compile(r" on ([\w, ]+) is not as on ([\w, ]+)\.")
FLAGS = ("--allow-down", "--force")
"""The operator adds them to a deployment whose refusal names them."""
DIFFERENCES = (Code.STATE_DIFFERS, Code.REPLAY_DIFFERS)
BLAMING_CODE = (Code.MEMBER_HALTED, Code.STATE_UNSTORABLE, Code.ATTRIBUTE_NOT_STORED, *DIFFERENCES)
ELECTIONS_BEFORE_ACTING = 1.5
"""Advice must last for so many election timeouts, because members learn of changes with a delay."""
REQUEST_TIMEOUT_S = 5


class Remedy(enum.IntEnum):
    """The operator applies the first kind that any status names."""

    CORRECT = enum.auto()
    START_NAMED = enum.auto()
    AFTER_FAILED_MIGRATION = enum.auto()
    AFTER_FAILED_TRIAL = enum.auto()
    START = enum.auto()
    DEPLOY_AGAIN = enum.auto()
    CHOOSE = enum.auto()
    REBUILD = enum.auto()
    CONTINUE = enum.auto()
    """The next restart of a rollout."""


WAITING = (Code.SWITCH_OPEN, Code.LABEL_DIFFERS)
FAILED = (Code.MIGRATION_FAILED,)
PATTERNS = (
    (Remedy.START_NAMED, WAITING, rf"[Ss]tart (?P<members>\w+) with {PROGRAM},? and follow its"),
    (Remedy.AFTER_FAILED_TRIAL, FAILED, rf"`raftyard switch --abort` and .* with {PROGRAM}"),
    (Remedy.AFTER_FAILED_MIGRATION, FAILED, r"[Ss]witch to a corrected program with another label"),
    (Remedy.START, WAITING, rf"Start it with {PROGRAM}"),
    (Remedy.START, WAITING, rf"switch to {PROGRAM}\. Restart (?P<members>\w+(, \w+)*) with that"),
    (Remedy.DEPLOY_AGAIN, (Code.REPLAYED_WITH_NEW_CODE,), ""),
)
"""The first row that fits a problem applies."""


class Advice(NamedTuple):
    remedy: Remedy
    member: str
    label: str | None = None


class Operator(Extension):
    """Acts while the test waits for the group. Clients keep calling until it works."""

    def __init__(self, run: SwitchRun) -> None:
        self._run = run
        self._load = Load(run)
        self.goes_back = True
        """Whether it prefers the former program to a corrected program."""
        self._since_s: dict[Advice, float] = {}

    # -- reading the status --------------------------------------------------------------------

    def _read(self, statuses: dict[str, list[Problem]]) -> Iterator[Advice]:
        for name, problems in statuses.items():
            for problem in problems:
                advice = self._advice_of(name, problem)
                yield from (each for each in advice if each.member in statuses)

    def _advice_of(self, name: str, problem: Problem) -> list[Advice]:
        text = f"{problem.text} {problem.remedy}"
        if problem.code in BLAMING_CODE and self._run.installed[name].defect in FLAWS:
            return [Advice(Remedy.CORRECT, name, _pinned_label(text))]
        if problem.code in DIFFERENCES and self._run.may_differ():
            if "`raftyard member choose NAME`" in text:
                return [Advice(Remedy.CHOOSE, name)]
            if "answers no calls" in text:  # otherwise it repairs itself
                return [Advice(Remedy.REBUILD, name)] * ("has differed before" in text)
            return [Advice(Remedy.REBUILD, member) for member in self._differing(name, problem)]
        for remedy, codes, pattern in PATTERNS:
            if problem.code in codes and (found := re.search(pattern, text)):
                fields = found.groupdict("")
                members = fields.get("members", name).split(", ")
                return [Advice(remedy, member, fields.get("label", "")) for member in members]
        return []

    def _differing(self, name: str, problem: Problem) -> list[str]:
        """Return the members to rebuild. The operator takes the leader's state to be right."""
        leader = self._run.group.replicas[name].status().engine.leader
        if not (found := EQUAL_STATES.search(problem.text)):
            return [name]
        groups = [names.split(", ") for names in (found[1], *found[2].split(" or "))]
        others = [names for names in groups if leader not in names]
        return [member for names in others for member in names] if others != groups else []

    def intervene(self) -> None:
        run = self._run
        now_s = time.monotonic()
        statuses = run.problems()
        if self._is_unhealthy(statuses):
            self._load.keep_calling()
        shown = () if "begin_switch" in run.in_progress() else self._read(statuses)
        self._since_s = {advice: self._since_s.get(advice, now_s) for advice in shown}
        lasting = [
            it for it, since_s in self._since_s.items() if since_s + self._pause_s(it) < now_s
        ]
        if not lasting:
            return
        self._since_s = {}
        advice = sorted(lasting, key=lambda it: (it.remedy, it.label is None, it.member))
        run.remedies.append(f"{advice[0].remedy.name} {advice[0].member} {advice[0].label!r}")
        try:
            self._follow(*advice)
        except ConsensusError as error:  # the status will show what remains to be done
            run.remedies.append(f"REFUSED {error}")

    def _pause_s(self, advice: Advice) -> float:
        return ELECTIONS_BEFORE_ACTING * self._run.election_s

    # -- remedies ------------------------------------------------------------------------------

    def _follow(self, first: Advice, *others: Advice) -> None:
        run = self._run
        name = first.member
        match first.remedy:
            case Remedy.CORRECT:
                self._correct(run.installed[name], first.label)
            case Remedy.START_NAMED:
                run.counts["event former program started"] += 1
                self._install([name], run.program(first.label))
            case Remedy.AFTER_FAILED_MIGRATION:
                self._switch_again(name)
            case Remedy.AFTER_FAILED_TRIAL:
                self._end_failed_trial(name, run.program(first.label))
            case Remedy.START:
                same = [it for it in others if (it.remedy, it.label) == (first.remedy, first.label)]
                self._start([name, *(it.member for it in same)], run.program(first.label))
            case Remedy.DEPLOY_AGAIN:
                run.counts["event correction deployed again"] += 1
                self._deploy(run.installed[name])
            case Remedy.CHOOSE:
                run.group.replicas[name].choose_state(REQUEST_TIMEOUT_S)
                run.counts["event state chosen"] += 1
            case Remedy.REBUILD:
                self._rebuild(name)

    def _rebuild(self, name: str) -> None:
        run = self._run
        run.members[name].was_rebuilt = run.is_changing = True
        try:
            run.group.replicas[name].rebuild(REQUEST_TIMEOUT_S)
            run.counts["event differing member rebuilt"] += 1
        except GroupUnhealthy as error:
            if "Add a member first" not in str(error) or len(run.problems()) > 2:
                raise
            run.default = run.installed[name]
            run.join(name)
            run.counts["event member added for a rebuild"] += 1

    def _start(self, names: list[str], program: Program) -> None:
        run = self._run
        if program not in run.refused:
            self._install(names, program)
        elif self.goes_back:
            run.group.replicas[names[0]].abort_switch(REQUEST_TIMEOUT_S)
            run.note_outcome(program, "aborted")
        else:
            self._correct(program)

    def _end_failed_trial(self, name: str, former: Program) -> None:
        run = self._run
        failed = run.installed[name]
        # A late defect fails a trial only by a crash, and another member may pass Migrate with it.
        if not (self.goes_back or failed.defect in LATE_DEFECTS):
            self._correct(failed)
            run.counts["event failed trial corrected"] += 1
        elif run.group.replicas[name].abort_switch(REQUEST_TIMEOUT_S) == former.label:
            self._install(list(run.problems()), former)
            run.note_outcome(failed, "aborted")
            run.counts["event failed trial aborted"] += 1

    def _correct(self, bad: Program, pinned: str | None = None) -> None:
        run = self._run
        refusal = self._deploy(run.publish_correction(bad, pinned))
        if pinned is None and (pinned := _pinned_label(refusal)) is not None:
            refusal = self._deploy(run.publish_correction(bad, pinned))
        if not refusal:
            run.note_outcome(bad, "corrected" if pinned is None else "corrected under its label")

    def _switch_again(self, name: str) -> None:
        """Switch to another label. The former program counts as a correction, unless refused."""
        run = self._run
        failed = run.installed[name]
        if self.goes_back and not run.is_outdated(run.default):
            self.goes_back = False
            program = run.default
        else:
            last = run.programs[-1]
            program = run.publish("constant") if last.defect or last == failed else last
        if not self._deploy(program):
            run.note_outcome(failed, "corrected")
            run.counts["event failed migration corrected"] += 1

    def _deploy(self, program: Program) -> str:
        """Run the deployment command, and restart all members; or return the command's refusal."""
        run = self._run
        flags: set[str] = set()
        remedy = "a new label" if program.pinned is None else "the group's label"
        while refusal := switch_command(run, program, flags):
            run.remedies.append(f"REFUSED {program} {sorted(flags)}: {refusal.splitlines()[-1]}")
            named = {flag for flag in FLAGS if flag in refusal}
            if named <= flags or (program.pinned is None and _pinned_label(refusal) is not None):
                return refusal
            flags |= named
        run.counts.update(f"event {flag} for {remedy}" for flag in flags)
        self._restart([name for name, it in run.members.items() if not it.is_removed], program)
        return ""

    def _install(self, names: list[str], program: Program) -> None:
        """Restart only members with another program, so that a restart hides no stalled switch."""
        if others := [name for name in names if self._run.installed[name] != program]:
            self._restart(others, program)

    def _restart(self, names: list[str], program: Program) -> None:
        run = self._run
        members = [run.members[name] for name in names if not run.members[name].has_lost_disk]
        run.install(members, program)
        for member in members:
            if member.name not in run.group.replicas:
                run.start(member)

    # -- the end -------------------------------------------------------------------------------

    def conclude(self) -> None:
        run = self._run
        run.until(4, "switch does not end", self._obstacle)
        run.settle()
        run.default = run.installed[run.member(0).name]
        run.sell()
        self._load.wait()
        if run.host.failed.get(run.default):
            run.note_outcome(run.default, "state taken from another member")

    def _obstacle(self) -> str:
        """A member that has not caught up may not know of a switch yet, so read twice."""
        run = self._run
        if not self._is_unhealthy(run.problems()):
            for replica in run.group.replicas.values():
                replica.wait_ready(TIMEOUT_S)
            if not self._is_unhealthy(run.problems()):
                return ""
        return run.describe()

    def _is_unhealthy(self, statuses: dict[str, list[Problem]]) -> bool:
        """The test also knows what no status shows yet, and keeps the load until one does."""
        run = self._run
        may_differ = run.may_differ()
        codes = (*run.needs_operator, *(DIFFERENCES if may_differ else ()))
        if any(problem.code in codes for problems in statuses.values() for problem in problems):
            return True
        defects = {run.installed[name].defect for name in statuses}
        if len(run.members) == 1:
            defects.discard(Defect.CLOCK)  # nothing can differ
        if defects.intersection(FLAWS):
            return True
        notes = [run.members[name].machines["Till"].notes for name in statuses if may_differ]
        return any(len(set(values)) > 1 for values in zip(*notes, strict=False))


def _pinned_label(text: str) -> str | None:
    found = LABEL_LINE.search(text)
    return found[1] if found else None
