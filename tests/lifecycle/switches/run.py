"""A group whose members can have different programs, and its model."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

from consensus import Node, StateMachine
from consensus.machines.adapter import adapter_of
from consensus.machines.commands.versions import Versions
from consensus.machines.signatures.encoding import decode_call
from consensus.problems import Code, Problem
from consensus.services.failures.notes import skip_entry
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
    DIVERGING_FLAWS,
    FLAWS,
    HOST_DEFECTS,
    KILLING_DEFECTS,
    LATE_DEFECTS,
    PROGRAMS,
    ROW_DEFECTS,
    SHOPS,
    Defect,
    Host,
    Program,
    machine_class,
)

ACCEPT_REPLAY = re.compile(r"Till.notes is not as before the restart\. .* delete (\S+hashes.json)")
PATIENCE_FACTOR_MAX = 3
HANGING_TRIAL_TIMEOUT_S = 0.5
NEEDS_OPERATOR = (
    *(Code.SWITCH_OPEN, Code.LABEL_DIFFERS, Code.MIGRATION_FAILED, Code.MEMBER_HALTED),
    *(Code.STATE_UNSTORABLE, Code.ATTRIBUTE_NOT_STORED, Code.REPLAYED_WITH_NEW_CODE),
)


async def _progress(node: Node) -> Any:
    return node.group.switch_reports.own


async def _needs_migration(node: Node) -> bool:
    return node.group.admission.needs_migration()


def _lacks_migration(machine: Any, program: Program) -> bool:
    """The first version and the first script of each program are no migrations."""
    adapter = adapter_of(machine)
    level = machine._raftyard_script_count() if adapter.is_durable else adapter.versions.active
    return level <= program.migrations


class SwitchRun(Run):
    """With ``Setup.earlier``, the first program has no label. Without ``has_labels``, none has."""

    auto_switch = False
    """The class argument of all programs."""
    needs_operator: Collection[Code] = NEEDS_OPERATOR
    """The problems of a member that does not become ready by itself."""

    def __init__(self, *arguments: Any, has_labels: bool) -> None:
        super().__init__(*arguments)
        self.has_labels = has_labels
        # A recovery can take several remedies, each with restarts and elections.
        slowdown = self._options["election_timeout_ms"] / OPTIONS["election_timeout_ms"]
        self.patience_s *= min(slowdown, PATIENCE_FACTOR_MAX)
        pinned = None if self.auto_switch or (has_labels and not self.setup.earlier) else ""
        first = Program(pinned=pinned, auto_switch=self.auto_switch)
        self.programs = [first]
        """The programs in the order of their publication."""
        self._by_label = {first.label: first}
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

    def publish(self, change: str, shapes: str = "", hosts: Collection[int] | str = ()) -> Program:
        """Return the next program. It has the migrations of all earlier programs.

        Args:
            change: "constant", "migration", "command", "former", or a ``Defect``.
            shapes: with a bad migration, "field" removes a field and "class" adds a class.
                "rows" makes a new migration a row migration, if its defect allows that.
            hosts: for ``HOST_DEFECTS``, the places of the members, "leader" or "followers".
        """
        last = self.programs[-1]
        pinned = None if self.has_labels else ""
        price = len(self.programs) + 1
        program = Program(price, last.migrations, pinned=pinned, auto_switch=self.auto_switch)
        program = program._replace(row_migrations=last.row_migrations)
        if change == "migration":
            program = program._replace(migrations=last.migrations + 1)
        elif change == "command":
            program = program._replace(can_quote=True)
        elif change == "former":
            former = self.programs[-2] if len(self.programs) > 1 else program
            if former.migrations == last.migrations and not former.defect:
                program = former
        elif change in FLAWS:
            if "Till" in self.subjects:
                program = program._replace(defect=Defect(change))
        elif change != "constant":
            program = program._replace(
                migrations=last.migrations + 1,
                defect=Defect(change),
                removes_field="field" in shapes,
                adds_class="class" in shapes,
            )
        is_new = program.migrations > last.migrations
        if "rows" in shapes and is_new and program.defect in ROW_DEFECTS:
            program = program._replace(row_migrations=(*last.row_migrations, program.migrations))
        names = hosts if isinstance(hosts, str) else {self.member(place).name for place in hosts}
        self.host.lacking[program] = names
        return self._add(program)

    def _add(self, program: Program) -> Program:
        self.programs.append(program)
        self._by_label[program.label] = program
        if program.is_bad:
            self.note_outcome(program, "published")
        return program

    def publish_correction(self, bad: Program, pinned: str | None = None) -> Program:
        """Return the correction of a program, which replaces it in later deployments."""
        corrected = bad.corrected(pinned)
        self.programs = [corrected if it.price == bad.price else it for it in self.programs]
        self._by_label[corrected.label] = corrected
        if self.default == bad:
            self.default = corrected
        return corrected

    def note_outcome(self, program: Program, outcome: str) -> None:
        """Count each outcome of a kind of bad release once in a history."""
        self.counts[f"release {program.defect}: {outcome}"] = 1

    def is_outdated(self, program: Program) -> bool:
        """Return whether a program lacks a migration that may have succeeded in the group."""
        applied = [
            used.migrations - (used.has_bad_migration and used.defect not in HOST_DEFECTS)
            for used in self.host.used_programs()
        ]
        return program.migrations < max(applied, default=0)

    def may_differ(self) -> bool:
        """Return whether a program has run that can give the members different notes."""
        return any(used.defect in DIVERGING_FLAWS for used in self.host.used_programs())

    def program(self, label: str) -> Program:
        """Return the latest program with a label."""
        return self._by_label[label]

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
        if program and program.defect in HOST_DEFECTS:
            method = decode_call(entries[0].command).method
            if not MEMBERS_COMMANDS.fullmatch(method) and _lacks_migration(machine, program):
                details = f"a member has run {method} at index {entries[0].index}"
                self.records.violations.append(Violation(1, "command before a migration", details))

    def check_halted(self, member: MemberState) -> None:
        """Follow the last message of a member that a flaw or a logged migration has ended."""
        advice = ACCEPT_REPLAY.search(self.group.replicas[member.name].status().halted)
        if advice and self.may_differ():  # a lone member cannot repeat the notes of such a flaw
            self.group.stop(member.name)
            Path(advice[1]).unlink()
            self.counts["event differing replay accepted"] += 1
            return self.start(member)
        if self.installed[member.name].defect is Defect.HALTS:
            return None  # it waits for the operator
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
        return machine_class(subject.name, program, member.name if member else "")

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
        """Return the problems in the status of each member that was started with its data."""
        problems = {}
        for name, member in self.members.items():
            if name in self.group.replicas and not (member.has_lost_disk or member.is_removed):
                status = self.group.replicas[name].status()
                halts = [Problem(Code.MEMBER_HALTED, status.halted)] if status.halted else []
                if not status.removed:
                    problems[name] = halts or [*map(Problem.of, status.problems)]
        return problems

    def describe(self) -> str:
        """Return what is needed to understand why the group takes no commands."""
        lines = [f"the last of {len(self.remedies)} remedies were {self.remedies[-8:]}"]
        lines.append(f"the programs are {', '.join(map(str, self._by_label.values()))}")
        for name, problems in self.problems().items():
            replica = self.group.replicas[name]
            status = replica.status()
            place = f"leader {status.engine.leader}, applied {status.applied_index}"
            lines.append(f"{name} ({place}) {replica._run(_progress)}: {'; '.join(problems)}")
        return "\n".join(lines)

    def _wait_ready(self, member: MemberState) -> str:
        """Do not wait for a member that needs the operator, who acts between two attempts."""
        problems = self.problems()
        if any(problem.code in self.needs_operator for problem in problems.get(member.name, ())):
            return self.describe()
        return super()._wait_ready(member)

    def new_model(self, subject: Subject) -> Model:
        return ProgramModel(subject, self) if subject.name in SHOPS else super().new_model(subject)

    def check_majority_has_migrated(self, program: Program) -> None:
        """Call it when a command of the program may have been acknowledged."""
        if program not in self.host.migrated or set(self.installed.values()) != {program}:
            return
        replicas = self.group.replicas
        failed = self.host.failed.get(program, set()) & replicas.keys()
        lacking = sorted(name for name in failed if replicas[name]._run(_needs_migration))
        if 2 * len(lacking) >= len(self.members):
            details = f"a command is acknowledged, and {', '.join(lacking)} have not migrated"
            raise Violation(1, "command depends on a minority", details)

    def check_queries(self) -> None:
        """Compare the answers so far with the model, although the group may not work."""
        with contextlib.ExitStack() as cleanup:
            models = {
                name: cleanup.enter_context(contextlib.closing(self.new_model(subject)))
                for name, subject in self.subjects.items()
            }
            ModelReplay(self.records, models, self.timeline.times).check_queries()


class ProgramModel(Model):
    """Applies each entry with the program that has first applied it in the group.

    A failed release changes nothing, so no program with a defect ever loads the model's state. A
    migration counts if it has succeeded on any host. The model cannot know a note of
    ``DIVERGING_FLAWS``, so it takes the first member's, and all others must have the same.
    """

    def __init__(self, subject: Subject, run: SwitchRun) -> None:
        super().__init__(subject, False, run.directory)
        self._classes = run.records.classes
        self._migrated = run.host.migrated
        self._notes = list(getattr(run.member(0).machines[subject.name], "notes", ()))

    def apply(self, entry: Entry, release: Any) -> Answer:
        program = PROGRAMS[self._classes[entry.index][0]]
        method = decode_call(entry.command).method
        if program.fails_in(entry) and program not in self._migrated:
            return Answer.of(None)
        # An entry names the code of its migration. The model's host has the setting.
        working = program if program.defect in HOST_DEFECTS else program.corrected(pinned="model")
        kind = machine_class(self.subject.name, working)
        if not isinstance(self.machine, kind):
            self.continue_with(kind)
            self._replace_row_migrations()
        if not MEMBERS_COMMANDS.fullmatch(method) and self._lacks_migration():
            raise Violation(1, "command before a migration", f"{method} at index {entry.index}")
        answer = super().apply(entry, release)
        if program.defect in DIVERGING_FLAWS and method == "sell" and self._notes:
            notes = self.machine.notes
            notes[-1] = self._notes[min(len(notes), len(self._notes)) - 1]
        return answer

    def _replace_row_migrations(self) -> None:
        """Run the equivalent loops, so that the members' rows must equal their results."""
        versions = adapter_of(self.machine).versions
        versions.code = Versions(type(self.machine)).code
        for version, migration in versions._migrations.items():
            if isinstance(migration, list):
                versions._migrations[version] = "convert_in_loop"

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
    has_rows = "Till" in run.subjects and any(it.row_migrations for it in used - {None})
    run.counts["event history with a row migration"] = int(has_rows)
    for index, classes in run.records.classes.copy().items():
        programs = {PROGRAMS[kind] for kind in classes if kind in PROGRAMS}
        details = f"index {index} was applied by {sorted(map(str, programs))}"
        # A correction with a pinned label applies the log of its program.
        if len({(program.label, program.price) for program in programs}) > 1:
            raise Violation(1, "two programs at one index", details)
        if any(program.label not in run.requested for program in programs):
            raise Violation(1, "program without a switch", details)


@invariant
def migrate_follows_no_failed_trial(run: Run, replay: ModelReplay) -> None:
    if isinstance(run, SwitchRun):
        for program in run.host.used_programs():
            if program.defect not in (Defect.NONE, *LATE_DEFECTS, *FLAWS):
                raise Violation(1, "bad release has passed Migrate", str(program))
