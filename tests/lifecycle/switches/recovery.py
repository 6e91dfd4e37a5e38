"""Follows the manual's "When a switch goes wrong" while the test waits for the group."""

from __future__ import annotations

import contextlib
import re
import time
from typing import TYPE_CHECKING

from consensus import ConsensusError
from consensus.problems import Code, Problem
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.run import TIMEOUT_S, Extension
from tests.lifecycle.switches.programs import Program
from tests.lifecycle.switches.run import SwitchRun

if TYPE_CHECKING:
    from consensus import Node
    from consensus.group.switch.rules import SwitchProgress, SwitchState

HANDOVER_S = 5
ADVICE = re.compile(r"Start (\w+) with the program (?:'(\w+)'|without)")


async def _progress(node: Node) -> SwitchProgress:
    return node.group.gate.progress


class Operator(Extension):
    """Restarts only members with the wrong program, so that a restart hides no stalled switch."""

    def __init__(self, run: SwitchRun) -> None:
        self._run = run
        self._records = run.records
        self._blocked_since_s: dict[tuple[str, int], float] = {}
        self._intact: set[str] = set()
        """The latest state can be lost with any of these members."""
        self._latest: SwitchState | None = None

    def _observe(self) -> dict[str, SwitchProgress]:
        run = self._run
        members = {}
        for name, member in run.members.items():
            if run.group.is_live(name) and not (member.has_lost_disk or member.is_removed):
                members[name] = run.group.replicas[name]._run(_progress)
        states = [progress.state for progress in members.values()]
        intact = {
            name
            for name, member in run.members.items()
            if not (member.has_lost_disk or member.is_removed)
        }
        if self._latest and self._records is run.records and self._intact <= intact:
            states.append(self._latest)
        self._intact = intact
        self._records = run.records
        self._latest = max(states, key=lambda state: state.step_index, default=None)
        return members

    def intervene(self) -> None:
        run = self._run
        members = self._observe()
        state = self._latest
        if state is None or _have_ended(members, state):
            return
        if not self._is_final(members):
            self._follow_advice(members)
            return
        if run.programs[0].label and not state.step_index:  # the group is about to take its label
            return
        wanted = run.program(state.label if state.next_label is None else state.next_label)
        for name, progress in members.items():
            is_saving = progress.label == state.label and not (
                progress.is_blocked or (progress.is_saved and progress.state == state)
            )
            if progress.label != wanted.label and not is_saving:
                self._install(name, wanted)
            elif wanted.is_broken and state.next_label is None and progress.has_reached(state):
                self._correct_migration(name)

    def _install(self, name: str, program: Program) -> None:
        """Restart a member with a program, or with its last program if the start says so.

        A concurrent Begin can lead to a migration after the operator has chosen the program. If the
        group does need the refused program, the switch never ends and the history fails.
        """
        run = self._run
        member = run.members[name]
        last = run.installed[name]
        try:
            run.install([member], program)
        except Violation as violation:
            may_have_migrated = last.label in run.requested and last.migrations > program.migrations
            if not (may_have_migrated and "newer release" in str(violation)):
                raise
            run.counts["event outdated program refused"] += 1
            run.installed[name] = last
            run.start(member)

    def _is_final(self, members: dict[str, SwitchProgress]) -> bool:
        """Return whether the latest state is that of the end of the log, and not of a replay."""

        async def state_at_end(node: Node) -> SwitchState:
            await node.group.parts.reads.wait(TIMEOUT_S / 4)
            return node.group.gate.state.value

        for name, progress in members.items():
            if progress.has_reached(self._latest):
                with contextlib.suppress(ConsensusError):
                    return self._run.group.replicas[name]._run(state_at_end) == self._latest
        return False

    def _follow_advice(self, members: dict[str, SwitchProgress]) -> None:
        """Start the program that the status asks for, if no member can apply the log."""
        run = self._run
        statuses = {name: run.group.replicas[name].status() for name in members}
        newest = [name for name, progress in members.items() if progress.state == self._latest]
        if any(statuses[name].applied_index and not members[name].is_blocked for name in newest):
            newest = self._stuck_leaders(members, statuses)
        for name in newest:
            for subject, label in ADVICE.findall(" ".join(statuses[name].problems)):
                may_restart = members[name].is_blocked and not members[name].must_save
                if may_restart and subject in (name, "it"):
                    run.counts["event former program started"] += 1
                    self._install(name, run.program(label))
                    return

    def _stuck_leaders(self, members: dict[str, SwitchProgress], statuses: dict) -> list[str]:
        """Return a blocked leader that has had the time to hand over."""
        now_s = time.monotonic()
        for name, status in statuses.items():
            if members[name].is_blocked and status.engine.leader == name:
                since_s = self._blocked_since_s.setdefault((name, status.engine.term), now_s)
                if now_s > since_s + HANDOVER_S:
                    return [name]
        return []

    def _correct_migration(self, name: str) -> None:
        run = self._run
        replica = run.group.replicas[name]
        if replica.status().engine.leader != name:
            return
        if Code.MIGRATION_FAILED in {Problem.of(text).code for text in replica.status().problems}:
            program = run.publish("constant") if run.programs[-1].is_broken else run.programs[-1]
            run.requested.add(program.label)
            with contextlib.suppress(ConsensusError):
                replica.begin_switch(program.label, run.patience_s / 3)
                run.counts["event failed migration corrected"] += 1

    def conclude(self) -> None:
        self._run.until(4, "switch does not end", self._obstacle)
        self._run.settle()

    def _obstacle(self) -> str:
        members = self._observe()
        if not (_have_ended(members, self._latest) and self._is_final(members)):
            return str(members)
        self._run.default = self._run.program(self._latest.label)
        return ""


def _have_ended(members: dict[str, SwitchProgress], state: SwitchState) -> bool:
    return not state.is_open and all(
        progress.has_reached(state) and progress.label == state.label
        for progress in members.values()
    )
