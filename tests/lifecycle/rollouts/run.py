"""A group whose programs switch automatically, with the default label or with a declared one."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Collection, Sequence
from typing import Any, Self
from unittest import mock

from consensus import StateMachine
from consensus.backup.history import stored_snapshots
from consensus.deployment import recorder
from consensus.deployment.switch import handover
from consensus.deployment.switch.rules import SwitchState
from consensus.deployment.versions.activation import Activation
from consensus.hosting.deployment import trial
from consensus.machines import labels
from consensus.machines.signatures.signatures import MethodTable
from consensus.problems import Code
from consensus.testing.lifecycle import calls
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.run import MemberState
from consensus.types import Entry
from tests.lifecycle.switches.programs import PROGRAMS, Defect, Program
from tests.lifecycle.switches.run import NEEDS_OPERATOR, SwitchRun

STALL_ELECTIONS = 6
CHANGES_TYPE = "changes a type"
"""A change that ``raftyard switch`` deploys only with ``--force``."""


def _default_label(_: object, tables: Sequence[MethodTable]) -> str:
    """All releases are closures in one file, so the hash of that file cannot tell them apart."""
    bases = (base for table in tables for base in table.machine.__mro__)
    return next(PROGRAMS[base].label for base in bases if base in PROGRAMS)


def _code_digest(program: object, adapters: object, label: str) -> str:
    return label


class RolloutRun(SwitchRun):
    """Nobody begins a switch, so the restarts alone say which labels the group may take.

    With ``Setup.earlier``, the group has no label until the step ``end_upgrade``.
    """

    auto_switch = True
    needs_operator = (*NEEDS_OPERATOR, Code.ROLLOUT_OPEN, Code.ROLLOUT_FAILED)

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments, has_labels=True)
        self.is_disturbed = False
        """Whether the rollout may need more than the restarts with the last program."""
        self._lock = threading.Lock()
        self._running = self.default
        """The program of the entry at ``_running_index``, the highest that was applied."""
        self._running_index = 0
        self._unused: dict[str, int] = {}
        """The members that have applied no new entry with their programs, each with the highest
        index from before. A replay does not count: the group may have left that label already."""
        self._allowed: set[str] = set()
        """The labels that a majority of such members has had since the last change of the label."""
        self._state = SwitchState()
        self._trials_ns: dict[str, int] = {}
        self.upgrade = contextlib.ExitStack()
        """While it is open, each member believes that another one runs Raftyard 0.12."""

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as patches:
            patches.enter_context(mock.patch.object(labels, "_hash", _default_label))
            patches.enter_context(mock.patch.object(recorder, "code_digest", _code_digest))
            patches.enter_context(self.upgrade)
            if self.setup.earlier:
                self.upgrade.enter_context(
                    mock.patch.object(Activation, "_earlier_members", return_value={"c": "0.12.0"})
                )
            super().__enter__()
            patches.push(self._cleanup)
            self._cleanup = patches.pop_all()
        return self

    def _adopt_founders(self) -> None:
        super()._adopt_founders()
        if "Till" in self.subjects:
            calls.command(self, "Till", "order_regularly", {"item": 1}, timeout_s=self.patience_s)()

    def publish(self, change: str, shapes: str = "", hosts: Collection[int] | str = ()) -> Program:
        if change != CHANGES_TYPE:
            return super().publish(change, shapes, hosts)
        program = self.programs[-1].corrected()
        has_till = "Till" in self.subjects
        return self._add(program._replace(price=len(self.programs) + 1, changes_type=has_till))

    def note_outcome(self, program: Program, outcome: str) -> None:
        self.counts[f"release {program.defect or CHANGES_TYPE}: {outcome}"] = 1

    def staying(self) -> list[MemberState]:
        """Return the members that have their disks, and that nobody removes."""
        return [member for member in self.members.values() if not member.is_leaving]

    def switch_state(self) -> SwitchState:
        """Return the newest state that the test has seen. The operator does not use it.

        Halted members count, because a release can halt all members that have switched to it.
        """
        started = filter(None, (self.group.replicas.get(it.name) for it in self.staying()))
        states = [it._started().runner.node.group.gate.state.value for it in started]
        self._state = max([self._state, *states], key=lambda state: state.step_index)
        return self._state

    def disturb(self) -> None:
        """Allow an Abort from now on. A receiver may stall, so the group gives it up sooner."""
        self.is_disturbed = True
        limit_s = STALL_ELECTIONS * self.election_s
        self._cleanup.enter_context(mock.patch.object(handover, "STALL_S", limit_s))

    def _runs_trial(self, name: str) -> bool:
        """Return True once for each trial. The note of a trial outlasts the member's crash."""
        try:
            written_ns = (self.group.replicas[name].directory / trial.NOTE.name).stat().st_mtime_ns
        except FileNotFoundError:
            return False
        is_new = self._trials_ns.get(name) != written_ns
        self._trials_ns[name] = written_ns
        return is_new

    def snapshot_index(self, member: MemberState) -> int:
        """Return the index of the last command in a member's newest snapshot, or 0."""
        snapshots = stored_snapshots(self.group.replicas[member.name].directory)
        return max((each.position.index for each in snapshots), default=0)

    def _start_with(self, member: MemberState, program: Program) -> None:
        before = self.installed[member.name]
        with self._lock:
            if program.label != before.label:
                self._unused[member.name] = self._running_index
            self._allow({**self.installed, member.name: program})
        super()._start_with(member, program)

    def _allow(self, installed: dict[str, Program]) -> None:
        """A member that leaves or joins may or may not be a voter, so it counts in favour."""
        voters = [member for member in self.staying() if member.is_voter]
        labels = [installed[name].label for name in self._unused]
        self._allowed.update(label for label in labels if 2 * labels.count(label) > len(voters))
        self.requested |= self._allowed

    def before_applying(self, machine: StateMachine, entries: Sequence[Entry]) -> None:
        if program := PROGRAMS.get(type(machine)):
            with self._lock:
                self._note_program(program, entries[0].index)
                for member in list(self.members.values()):
                    is_new = entries[-1].index > self._unused.get(member.name, 0)
                    if is_new and machine in member.machines.values():
                        self._unused.pop(member.name, None)
        super().before_applying(machine, entries)

    def _note_program(self, program: Program, index: int) -> None:
        if index <= self._running_index:
            return
        former = self._running
        self._running = program
        self._running_index = index
        if program.label == former.label:
            return
        if kind := self._wrong_switch(former, program):
            details = f"{program} has followed {former} at index {index}"
            self.records.violations.append(Violation(1, kind, details))
        self.counts["event label changed"] += 1
        self._allowed.discard(former.label)
        self._allow(self.installed)

    def _wrong_switch(self, former: Program, program: Program) -> str:
        if program.label not in self._allowed:
            return "switch without a majority of new programs"
        if program.changes_type:
            return "switch that needs --force"
        if self.needs_log(former):
            return "switch from a state that needs its log"
        return ""

    def needs_log(self, program: Program) -> bool:
        """Return whether a program has applied a sale whose effect its snapshots lack."""
        log = self.records.log.copy()
        return program.defect is Defect.CLASS_ATTRIBUTE and any(
            PROGRAMS.get(classes[0]) == program and b'"method":"sell"' in log[index][1].command
            for index, classes in self.records.classes.copy().items()
            if index in log and log[index][0] == "Till"
        )

    def _must_stop_last(self, member: MemberState) -> bool:
        """Return whether only the last serving voter can complete a rollback (invariant 16).

        All others already have the program, but some have never left it, and so cannot prepare.
        """
        label = self.installed[member.name].label
        same = {name for name in self.members if self.installed[name].label == label}
        kept = same - {*self._unused, member.name}
        return len(same) == len(self.members) - 1 and 0 < 2 * len(kept) < len(self.members)

    def check_next_may_stop(self, member: MemberState) -> None:
        """Call it when a member is ready, and no other has stopped since that member's start.

        If no member has the group's program, commands wait whichever member stops next.
        """
        state = self.switch_state()
        label = state.label
        if self.installed[member.name].label == label or state.is_migrating:
            return
        self.counts["event prepared member ready"] += 1
        voters = [each.name for each in self.members.values()]
        live = [each.name for each in self.staying() if self.group.is_live(each.name)]
        applying = [name for name in live if self.installed[name].label == label]
        if len(applying) == 1 and len(voters) > 2 and not self._must_stop_last(member):
            details = f"{member.name} is ready, and only {applying} can apply commands"
            raise Violation(1, "ready before the last former member may stop", details)
        if len(live) < len(voters):
            details = f"{member.name} is ready, and only {live} have their data and run"
            raise Violation(1, "ready while a voter is down", details)
