"""A group whose members can have different programs, and its model."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from consensus import Node, StateMachine
from consensus.group.failures.notes import skip_entry
from consensus.machines.adapter import adapter_of
from consensus.machines.calls.encoding import decode_call
from consensus.problems import Problem
from consensus.testing.lifecycle import calls
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.model import Model
from consensus.testing.lifecycle.records import Answer
from consensus.testing.lifecycle.registry import invariant
from consensus.testing.lifecycle.replay import ModelReplay
from consensus.testing.lifecycle.run import OPTIONS, MemberState, Run
from consensus.testing.lifecycle.subject import MEMBERS_COMMANDS, Release, Subject
from consensus.types import Entry
from tests.lifecycle.switches.programs import (
    KILLING_DEFECTS,
    LATE_DEFECTS,
    PROGRAMS,
    SHOPS,
    Defect,
    Host,
    Program,
)

PATIENCE_FACTOR_MAX = 3
HANGING_TRIAL_TIMEOUT_S = 0.5


async def _progress(node: Node) -> Any:
    return node.group.gate.progress


class SwitchRun(Run):
    """With ``Setup.earlier``, the first program has no label. Without ``has_labels``, none has."""

    def __init__(self, *arguments: Any, has_labels: bool) -> None:
        super().__init__(*arguments)
        self.has_labels = has_labels
        # A recovery can take several remedies, each with restarts and elections.
        slowdown = self._options["election_timeout_ms"] / OPTIONS["election_timeout_ms"]
        self.patience_s *= min(slowdown, PATIENCE_FACTOR_MAX)
        first = Program("v1" if has_labels and not self.setup.earlier else "")
        self.programs = [first]
        """The programs in the order of their publication."""
        self.requested = {first.label}
        """The labels that the operator has allowed to run."""
        self.default = first
        """The program of new members."""
        self.installed: dict[str, Program] = {}
        self.refused: set[Program] = set()
        """The programs with a defect that a member has failed to start with."""
        self._startable: dict[str, Program] = {}
        self.remedies: list[str] = []
        """What the operator has done."""
        self.host = Host.current = Host(self)

    def _stop(self) -> None:
        self.host.has_ended.set()
        super()._stop()

    def publish(self, change: str, shapes: str = "") -> Program:
        """Return the next program. It has the migrations of all earlier programs.

        Args:
            change: "constant", "migration", "command", "former", or a ``Defect``.
            shapes: with a defect, "field" removes a field and "class" adds a class.
        """
        last = self.programs[-1]
        price = len(self.programs) + 1
        program = Program(f"v{price}" if self.has_labels else "", price, last.migrations)
        if change == "migration":
            program = program._replace(migrations=last.migrations + 1)
        elif change == "command":
            program = program._replace(can_quote=True)
        elif change == "former":
            former = self.programs[-2] if len(self.programs) > 1 else program
            if former.migrations == last.migrations and not former.defect:
                program = former
        elif change != "constant":
            program = program._replace(
                migrations=last.migrations + 1,
                defect=Defect(change),
                removes_field="field" in shapes,
                adds_class="class" in shapes,
            )
        self.programs.append(program)
        return program

    def is_outdated(self, program: Program) -> bool:
        """Return whether a program lacks a migration that may have succeeded in the group."""
        applied = [used.migrations - bool(used.defect) for used in self.host.used_programs()]
        return program.migrations < max(applied, default=0)

    def program(self, label: str) -> Program:
        return next(program for program in self.programs if program.label == label)

    def install(self, members: Sequence[MemberState], program: Program, how: str = "stop") -> None:
        """Restart members with a program."""
        names = [member.name for member in members]
        if how == "lose_power":
            self.group.lose_power(*names)
        else:
            self.group.stop(*names, crash=how == "crash")
        self.is_changing = True
        for member in members:
            self._start_with(member, program)

    def _start_with(self, member: MemberState, program: Program) -> None:
        """If a start rightly fails, the member stays down, and later starts as it did before."""
        before = self.installed[member.name]
        if before.defect is not Defect.NO_START:
            self._startable[member.name] = before
        self.installed[member.name] = program
        try:
            super().start(member)
        except Violation as violation:
            if program.defect is Defect.NO_START:
                self.refused.add(program)
                self.counts["event failed start"] += 1
            elif self.is_outdated(program) and "newer release" in str(violation):
                self.counts["event outdated program refused"] += 1
            else:
                raise
            self.installed[member.name] = before
            self.faults[member.name] = "stop"

    def start(self, member: MemberState) -> None:
        program = self.installed[member.name]
        if program.defect is Defect.NO_START:  # it has started before the member had such data
            self.installed[member.name] = self._startable[member.name]
        super().start(member)

    def _options_of(self, name: str) -> dict[str, Any]:
        options = super()._options_of(name)
        if self.installed.get(name, self.default).defect is Defect.HANGS:
            options["trial_timeout_s"] = HANGING_TRIAL_TIMEOUT_S
        return options

    def check_members(self) -> None:
        """Also end the members whose migration kills them, and restart them as systemd does."""
        super().check_members()
        for name, program in self.installed.items():
            kills = program.defect is Defect.KILLS and program in self.host.hanging
            if kills and self.group.is_live(name) and self._runs_trial(name):
                self.counts["event member killed by a migration"] += 1
                self.group.stop(name, crash=True)
                self.start(self.members[name])

    def before_applying(self, machine: StateMachine, entries: Sequence[Entry]) -> None:
        program = PROGRAMS.get(type(machine))
        if program and program.defect in KILLING_DEFECTS and any(map(program.fails_in, entries)):
            raise SystemExit

    def check_halted(self, member: MemberState) -> None:
        """Follow the last message of a member that a logged migration has ended."""
        if self.installed[member.name].defect not in KILLING_DEFECTS:
            return super().check_halted(member)
        replica = self.group.replicas[member.name]
        advice = re.search(r"raftyard skip (\d+) --data-dir", replica.status().halted)
        self.group.stop(member.name)
        if advice:
            self.remedies.append(f"SKIP {member.name} {advice[1]}")
            self.counts["event migration skipped"] += 1
            self.records.skipped.add(int(advice[1]))
            skip_entry(replica.directory, int(advice[1]))
        return self.start(member)

    def _runs_trial(self, name: str) -> bool:
        return self.group.replicas[name]._run(_progress).trial == "running"

    def release_of(self, subject: Subject, member: MemberState | None) -> Release:
        if subject.name not in SHOPS:
            return subject.latest
        program = self.installed.setdefault(member.name, self.default) if member else self.default
        return SHOPS[subject.name](program)

    def _adopt_founders(self) -> None:
        super()._adopt_founders()
        self.installed = dict.fromkeys(self.members, self.default)
        # Until its first entry, a group takes the label of any leader without a switch.
        self.sell()

    def sell(self) -> None:
        """Require that each shop takes a command."""
        for shop in self.subjects.keys() & SHOPS.keys():
            if not calls.command(self, shop, "sell", {"item": 0}, timeout_s=self.patience_s)():
                raise Violation(4, "group takes no command", self.describe())

    def problems(self) -> dict[str, list[Problem]]:
        """Return the problems in the status of each member that runs with its data."""
        return {
            name: [Problem.of(text) for text in self.group.replicas[name].status().problems]
            for name, member in self.members.items()
            if self.group.is_live(name) and not (member.has_lost_disk or member.is_removed)
        }

    def describe(self) -> str:
        """Return what is needed to understand why the group takes no commands."""
        lines = [f"the last of {len(self.remedies)} remedies were {self.remedies[-8:]}"]
        for name, problems in self.problems().items():
            replica = self.group.replicas[name]
            status = replica.status()
            place = f"leader {status.engine.leader}, applied {status.applied_index}"
            lines.append(f"{name} ({place}) {replica._run(_progress)}: {'; '.join(problems)}")
        return "\n".join(lines)

    def _wait_ready(self, member: MemberState) -> str:
        """Do not wait for a member that needs the operator, who acts between two attempts."""
        problems = self.problems()
        codes = {problem.code.value for problem in problems.get(member.name, ())}
        if codes & {"switch-open", "label-differs", "migration-failed"}:
            return self.describe()
        return super()._wait_ready(member)

    def new_model(self, subject: Subject) -> Model:
        return ProgramModel(subject, self) if subject.name in SHOPS else super().new_model(subject)


class ProgramModel(Model):
    """Applies each entry with the program that has first applied it in the group.

    A failed release changes nothing, so no program with a defect ever loads the model's state.
    """

    def __init__(self, subject: Subject, run: SwitchRun) -> None:
        super().__init__(subject, False, run.directory)
        self._classes = run.records.classes

    def apply(self, entry: Entry, release: Any) -> Answer:
        program = PROGRAMS[self._classes[entry.index][0]]
        method = decode_call(entry.command).method
        if program.fails_in(entry):
            return Answer.of(None)
        kind = SHOPS[self.subject.name](program.corrected())
        if not isinstance(self.machine, kind):
            self.continue_with(kind)
        if not MEMBERS_COMMANDS.fullmatch(method) and self._lacks_migration():
            raise Violation(1, "command before a migration", f"{method} at index {entry.index}")
        return super().apply(entry, release)

    def _lacks_migration(self) -> bool:
        adapter = adapter_of(self.machine)
        if adapter.is_durable:
            return bool(adapter.store.setup_commands() or adapter.store.problems())
        return self._version < adapter.versions.declared


@invariant
def one_requested_program_applies_each_entry(run: Run, replay: ModelReplay) -> None:
    if not isinstance(run, SwitchRun):
        return
    used = {PROGRAMS.get(classes[0]) for classes in run.records.classes.copy().values()}
    run.counts["event history with entries of several programs"] = int(len(used - {None}) > 1)
    for index, classes in run.records.classes.copy().items():
        programs = {PROGRAMS[kind] for kind in classes if kind in PROGRAMS}
        details = f"index {index} was applied by {sorted(programs)}"
        if len(programs) > 1:
            raise Violation(1, "two programs at one index", details)
        if any(program.label not in run.requested for program in programs):
            raise Violation(1, "program without a switch", details)


@invariant
def migrate_follows_no_failed_trial(run: Run, replay: ModelReplay) -> None:
    for program in run.host.used_programs() if isinstance(run, SwitchRun) else ():
        if program.defect not in (Defect.NONE, *LATE_DEFECTS):
            raise Violation(1, "bad release has passed Migrate", str(program))
