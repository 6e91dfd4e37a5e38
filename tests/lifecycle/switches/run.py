"""A group whose members can have different programs, and its model."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from consensus.machines.adapter import adapter_of
from consensus.problems import Problem
from consensus.testing.lifecycle import calls
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.model import Model
from consensus.testing.lifecycle.records import Answer
from consensus.testing.lifecycle.registry import invariant
from consensus.testing.lifecycle.replay import ModelReplay
from consensus.testing.lifecycle.run import MemberState, Run
from consensus.testing.lifecycle.subject import MEMBERS_COMMANDS, Release, Subject
from consensus.types import Entry
from tests.lifecycle.switches.programs import PROGRAMS, SHOPS, Program


class SwitchRun(Run):
    """With ``Setup.earlier``, the first program has no label. Without ``has_labels``, none has."""

    def __init__(self, *arguments: Any, has_labels: bool) -> None:
        super().__init__(*arguments)
        self.has_labels = has_labels
        first = Program("v1" if has_labels and not self.setup.earlier else "")
        self.programs = [first]
        """The programs in the order of their publication."""
        self.requested = {first.label}
        """The labels that the operator has allowed to run."""
        self.default = first
        """The program of new members."""
        self.installed: dict[str, Program] = {}

    def publish(self, change: str) -> Program:
        """Return the next program. It can read the data of all earlier programs."""
        last = self.programs[-1]
        price = len(self.programs) + 1
        program = Program(f"v{price}" if self.has_labels else "", price, last.migrations)
        if change in ("migration", "mistake"):
            program = program._replace(
                migrations=last.migrations + 1, is_broken=change == "mistake"
            )
        elif change == "command":
            program = program._replace(can_quote=True)
        elif change == "former" and len(self.programs) > 1:
            former = self.programs[-2]
            if former.migrations == last.migrations and not former.is_broken:
                program = former
        self.programs.append(program)
        return program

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
            self.installed[member.name] = program
            self.start(member)

    def release_of(self, subject: Subject, member: MemberState | None) -> Release:
        if subject.name not in SHOPS:
            return subject.latest
        program = self.installed.setdefault(member.name, self.default) if member else self.default
        return SHOPS[subject.name](program)

    def _adopt_founders(self) -> None:
        super()._adopt_founders()
        self.installed = dict.fromkeys(self.members, self.default)
        # Until its first entry, a group takes the label of any leader without a switch.
        shop = next(name for name in self.subjects if name in SHOPS)
        calls.command(self, shop, "sell", {"item": 0}, timeout_s=self.patience_s)()

    def _wait_ready(self, member: MemberState) -> str:
        """Do not wait for a member that needs the operator, who acts between two attempts."""
        problems = {
            name: replica.status().problems for name, replica in self.group.replicas.items()
        }
        codes = {Problem.of(text).code.value for text in problems[member.name]}
        if codes & {"switch-open", "label-differs"}:
            return f"{member.name} waits: {problems}"
        return super()._wait_ready(member)

    def new_model(self, subject: Subject) -> Model:
        return ProgramModel(subject, self) if subject.name in SHOPS else super().new_model(subject)


class ProgramModel(Model):
    """Applies each entry with the program that has first applied it in the group."""

    def __init__(self, subject: Subject, run: SwitchRun) -> None:
        super().__init__(subject, False, run.directory)
        self._classes = run.records.classes

    def apply(self, entry: Entry, release: Any) -> Answer:
        kind = self._classes[entry.index][0]
        if not isinstance(self.machine, kind):
            self.continue_with(kind)
        method, _ = self.call_in(entry)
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
