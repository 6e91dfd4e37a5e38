"""Gives a group without a label the default label of its program.

Raftyard 0.12 gave no label to a program without ``label=``. Its members log commands under the
empty label, and would be blocked by any other. So a member of such a group keeps the empty label
too, whatever its source is. It replays its log after a crash, and serves beside members of 0.12.

Once the group has activated 0.13, and all members report the same default label, the leader logs
the step Name. They all have the same code, so no state is handed over and commands do not pause.

The member's own record decides at startup, and not the log. A member that has once had a label may
have been edited since, so it must not replay the commands from before Name with its current code.
A member that has never run a command has no record. It begins with the default label, and takes the
empty one only when the reports show that the group still has it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable

from consensus.deployment.switch import rules
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.reports import SwitchReports
from consensus.deployment.switch.rules import Action, SwitchState
from consensus.errors import ConsensusError
from consensus.node.parts import NodeParts
from consensus.runtime.behaviours import DEFAULT_LABELS
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.releases import Release
from consensus.services.reports.exchange import INTERVAL_S
from consensus.types import Entry


class Adoption:
    """One member's part in it.

    Args:
        propose_step: logs a step with a label.
        save_state: returns when a restart runs no command up to the given index.
        active_release: returns the Raftyard release that the group has activated.
    """

    def __init__(
        self,
        parts: NodeParts,
        gate: ProgramGate,
        reports: SwitchReports,
        tasks: TaskSupervisor,
        *,
        propose_step: Callable[[Action, str], Awaitable[None]],
        save_state: Callable[[int], Awaitable[None]],
        active_release: Callable[[], Release],
    ) -> None:
        self._parts = parts
        self._gate = gate
        self._reports = reports
        self._tasks = tasks
        self._propose_step = propose_step
        self._save_state = save_state
        self._active_release = active_release

    def note_reports(self) -> None:
        """Choose between the two labels, and propose Name if it is due."""
        gate = self._gate
        if not gate.default_label or (gate.label and not gate.is_newcomer):
            return
        members = self._reports.members()
        state = rules.latest_state(members)
        if gate.label:
            if rules.runs_without_label(members):
                gate.use_label("")
        elif gate.is_blocked and state.label == gate.default_label:
            gate.use_label(gate.default_label)  # so that it takes the leader's state
        elif self._is_due():
            self._tasks.run_once("propose the default label", self._propose)

    def note_founding(self, release: Release) -> None:
        """Found the group without a label if a founder runs a ``release`` that has no default."""
        gate = self._gate
        if gate.default_label and not (
            gate.state.value.label or DEFAULT_LABELS.applies_in(release)
        ):
            gate.use_label("")

    def note_step(self, previous: SwitchState, entry: Entry) -> None:
        """Save the state after Name, so that no remedy asks for a program without a label."""
        state = self._gate.state.value
        if state.label != previous.label and not state.is_open:
            self._tasks.run_once("save the named state", lambda: self._save(entry.index))

    def _is_due(self) -> bool:
        engine = self._parts.engine
        status = engine.status()
        if status.leader != engine.node_id or not DEFAULT_LABELS.applies_in(self._active_release()):
            return False
        members = self._reports.members()
        reporting = {name: members[name] for name in self._reports.reporting(2 * INTERVAL_S)}
        names = [member.id for member in status.members]
        return rules.may_name(self._gate.default_label, reporting, names)

    async def _propose(self) -> None:
        with contextlib.suppress(ConsensusError):  # the next reports cause another attempt
            await self._parts.reads.wait(INTERVAL_S)  # the replay may still find changed code
            if self._is_due():
                await self._propose_step(Action.NAME, self._gate.default_label)

    async def _save(self, index: int) -> None:
        with contextlib.suppress(ConsensusError, TypeError, OSError):  # the log is kept then
            await self._parts.applier.wait_applied(index)
            await self._save_state(index)
