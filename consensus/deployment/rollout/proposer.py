"""Proposes the automatic Begin and Abort while the member leads.

In a rollout, the leader logs Begin once a majority has restarted and is prepared with the new
label. It logs Abort if that switch cannot complete. ``rules`` makes both decisions from the
members' progress reports.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import Final

from consensus.deployment.rollout import messages, rules
from consensus.deployment.rollout.reports import RolloutReports
from consensus.deployment.rollout.rules import AbortCause, Group
from consensus.deployment.switch import handover as handovers
from consensus.deployment.switch.coordinator import REPORT_AGE_MAX_S
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.handover import Handover
from consensus.deployment.switch.requests import SwitchRequests
from consensus.deployment.switch.rules import SwitchState
from consensus.engine import Engine
from consensus.errors import ConsensusError
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.logs import get_logger
from consensus.services.reports.exchange import Exchange
from consensus.services.service import Service

log = get_logger("consensus.member.rollout")

RETRY_S: Final = 0.05


class RolloutProposer(Service):
    """Acts on the reports, even without ``auto_switch``, which the next program may add."""

    def __init__(
        self,
        engine: Engine,
        gate: ProgramGate,
        exchange: Exchange,
        reports: RolloutReports,
        *,
        handover: Handover,
        requests: SwitchRequests,
        tasks: TaskSupervisor,
    ) -> None:
        self._engine = engine
        self._gate = gate
        self._exchange = exchange
        self._reports = reports
        self._handover = handover
        self._requests = requests
        self._tasks = tasks
        self._timed = (0, 0)
        """The term and step index for which ``_timed_s`` and ``_had_majority_s`` were measured."""
        self._timed_s = self._had_majority_s = 0.0

    def start(self) -> None:
        if self._gate.is_enforced:
            self._exchange.listeners.append(self._note_reports)

    def _note_reports(self) -> None:
        if self._reports.has_preparation() or self._gate.state.value.is_automatic:
            self._tasks.run_once("propose the steps of a rollout", self._propose_due_steps)

    async def _propose_due_steps(self) -> None:
        while self._engine.status().leader == self._engine.node_id:
            group = self._reports.group()
            is_stalled = group.state.is_automatic and bool(self._handover.stalled_receivers())
            is_overdue = self._without_majority_s(group) > handovers.STALL_S
            # An earlier report can come from a former leader, which has restarted since.
            step_age_s = time.monotonic() - self._timed_s
            age_max_s = min(self._engine.scaled_timeout_s(REPORT_AGE_MAX_S), step_age_s)
            unconfirmed = self._reports.unconfirmed_voters(age_max_s)
            with contextlib.suppress(ConsensusError):  # the next round tries again
                if (label := rules.due_label(group)) is not None:
                    await self._requests.begin_automatically(label, group.state.step_index)
                elif cause := rules.abort_cause(
                    group, is_stalled=is_stalled, is_overdue=is_overdue, unconfirmed=unconfirmed
                ):
                    await self._abort(cause, group.state)
                else:
                    return
            await asyncio.sleep(RETRY_S)

    def _without_majority_s(self, group: Group) -> float:
        """Return for how many seconds this leader has seen no majority that runs the new label.

        The measurement restarts with each new term, and each step of the switch, such as Begin.
        """
        now_s = time.monotonic()
        timed = self._engine.status().term, group.state.step_index
        if timed != self._timed:
            self._timed, self._timed_s, self._had_majority_s = timed, now_s, now_s
        elif rules.has_next_majority(group):
            self._had_majority_s = now_s
        return now_s - self._had_majority_s

    async def _abort(self, cause: AbortCause, begun: SwitchState) -> None:
        text = messages.aborted(cause, handovers.STALL_S)
        progress = self._reports.own._replace(abort_cause=text, aborted_begin=begun.step_index)
        if self._reports.publish(progress):
            log.warning("aborting the switch", label=begun.next_label, cause=text)
        await self._requests.abort_automatically(begun)
