"""Decides when a member counts as started, and as ready, during a deployment.

Outside a deployment, a member is ready when it can answer a linearizable read. A member with a new
label cannot do that until further members have restarted, and a supervisor restarts those only
after this member is ready. The methods here resolve that deadlock:

| the caller asks | method |
|---|---|
| may ``start`` or ``wait_ready`` return? | ``wait_started`` |
| may the next member stop? | ``check_trial``, ``joins_after_switch``, ``check_ready`` |
| should systemd stop waiting? | ``leaves_start_to_operator``, ``ends_start`` |

The conditions that depend on the other members are pure functions in the two ``rules`` modules.

A member *takes part* in a rollout if it has restarted with ``auto_switch`` and a label that the
group has yet to take. It is *prepared* once it has passed the compatibility check and the *trial*,
a dry run of its migrations. The switch then begins with the log entry Begin, and the *handover*
sends it the latest state. Migrate makes the switch final, and Abort cancels it.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import Final

from consensus.deployment.rollout import rules
from consensus.deployment.rollout.rules import Preparation, Wait
from consensus.deployment.rollout.service import ASK_TIMEOUT_S, POLL_S, RolloutService
from consensus.deployment.switch.advisor import SwitchAdvisor
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.reports import SwitchReports
from consensus.deployment.switch.rules import Trial, latest_state, leading_label
from consensus.errors import ConsensusError, ReadFailed
from consensus.node.parts import NodeParts
from consensus.services.reports.exchange import Exchange

FIND_GROUP_S: Final = 10.0
"""After this long without a leader, a member outside a rollout assumes that nobody serves."""
FINISH_S: Final = 1.0
"""How long a startup waits for the end of a switch that needs no further restart."""
STUCK_S: Final = 10.0
"""How long a startup waits for another voter's restart, which may be under way, before failing."""


class DeploymentReadiness:
    """The readiness of one member, in a rollout and in an operator's switch."""

    def __init__(
        self,
        parts: NodeParts,
        gate: ProgramGate,
        reports: SwitchReports,
        advisor: SwitchAdvisor,
        rollout: RolloutService,
        exchange: Exchange,
    ) -> None:
        self._parts = parts
        self._engine = parts.engine
        self._gate = gate
        self._reports = reports
        self._advisor = advisor
        self._rollout = rollout
        self._exchange = exchange
        self._unstuck_s: float | None = None

    # -- startup -------------------------------------------------------------------------------

    async def wait_started(self, timeout_s: float) -> bool:
        """Return True if the member counts as started because it has done its part of a deployment.

        After False, the caller must test readiness as usual, with a linearizable read.

        Raises:
            ReadFailed: its part has failed, or has not ended in time.
        """
        ends_s = time.monotonic() + timeout_s
        gate = self._gate
        is_started = await self.wait_prepared(timeout_s)
        if not (is_started or gate.is_settled):
            is_started = await self._awaits_other_members(max(POLL_S, ends_s - time.monotonic()))
        # Without migrations, the member can read just before the switch ends. Its first status
        # would then have a warning.
        ends_s = time.monotonic() + min(FINISH_S, (ends_s - time.monotonic()) / 2)
        while gate.can_read and self._ends_by_itself() and time.monotonic() < ends_s:
            await gate.wait_changed(POLL_S)
        return is_started

    def _ends_by_itself(self) -> bool:
        state = self._gate.state.value
        return self._parts.state.is_running and (state.awaits_finish or state.is_automatic)

    async def wait_prepared(self, timeout_s: float) -> bool:
        """Return True once the member is prepared, and False if it takes no part.

        If the handover follows immediately, it also waits for that, within ``timeout_s``. A failure
        after Begin raises nothing, because the member must keep running for the Abort.

        Raises:
            ReadFailed: the preparation has failed, or has not ended in time, or the group needs
                its old program.
        """
        rollout = self._rollout
        gate = self._gate
        ends_s = time.monotonic() + timeout_s
        has_begun = is_refreshed = False
        while rollout.is_running and rollout.has_new_label:
            if rollout.knows_group and not rollout.preparation:
                return False
            wait = rollout.why_not_ready()
            has_begun |= wait is Wait.HANDOVER or (
                rollout.knows_group and self._reports.latest_state().is_automatic
            )
            has_failed = wait is not None and wait.is_failure and wait is not Wait.ABORTED
            is_pending = self._is_pending(wait)
            if is_pending and time.monotonic() < ends_s and not self._is_stuck_alone(wait):
                await gate.wait_changed(POLL_S)
            elif (is_pending or has_failed) and not has_begun:
                raise ReadFailed(gate.problem())
            elif is_refreshed or time.monotonic() >= ends_s:
                return True
            else:  # the last reports may precede those that make a Begin due
                is_refreshed = True
                with contextlib.suppress(ConsensusError):
                    await rollout.refresh(min(ASK_TIMEOUT_S, ends_s - time.monotonic()))
        while has_begun and rollout.is_running and not gate.can_read and time.monotonic() < ends_s:
            await gate.wait_changed(POLL_S)
        return has_begun and rollout.is_running

    def _is_stuck_alone(self, wait: Wait | None) -> bool:
        """Return whether the only member needs its old program, so that waiting cannot help.

        Until it has reported ``applied_max``, a switch may still drop the commands that block it.
        """
        own = self._reports.own
        is_final = own.is_blocked and (own.applied_max is not None or not own.state_index)
        return wait is Wait.NO_SOURCE and is_final and len(self._engine.status().members) == 1

    def _is_pending(self, wait: Wait | None) -> bool:
        """Return whether this member should keep waiting for its preparation or the handover.

        ``wait`` is the reason why it is not ready, or None. For example, a running trial ends by
        itself, so the result is True. A failed trial needs an operator, so it is False.
        """
        rollout = self._rollout
        if wait is Wait.NO_SOURCE:  # a member that answers may still be applying its log
            return not rollout.reports.group().silent_members
        return not rollout.knows_group or wait in (
            Wait.PREPARING,
            Wait.SOURCE_PREPARING,
            Wait.HANDOVER,
        )

    async def _awaits_other_members(self, timeout_s: float) -> bool:
        """Wait until startup may end, and return whether it ends without the member serving.

        Say a switch to v2 has begun, and of a, b and c, only this member, a, runs v2. It cannot
        serve until b restarts too, but the supervisor restarts b only after a has started. So this
        returns True. It also does if a's trial fails or outlasts ``timeout_s``: an error would end
        the process, and the group may need a to commit the Abort.

        Returns False once the member can answer queries, or has stopped.

        Raises:
            ReadFailed: none of this has happened in time.
        """
        gate = self._gate
        applier = self._parts.applier
        try:
            async with asyncio.timeout(timeout_s):
                while not gate.can_read and self._parts.state.is_running:
                    await applier.wait_paused(await self._engine.read_index(timeout_s))
                    await self._exchange.known.wait()
                    if self._awaits_restarts():
                        return True
                    if gate.trial is Trial.FAILED:
                        return True
                    if not gate.can_read:
                        await gate.wait_changed(POLL_S)
        except TimeoutError:
            if self._reports.own.awaits_trial and self._engine.status().leader is not None:
                return True
            raise ReadFailed(gate.problem().text) from None
        return False

    def _awaits_restarts(self) -> bool:
        """Return whether a switch to this member's label needs more voters to restart with it."""
        members = self._reports.members()
        label = self._gate.label
        is_next = latest_state(members).next_label == label
        # A leader that has only just been elected has not listed the members that answer it.
        answering = self._reports.answering() if self._reports.heard_by_leader(members) else members
        return is_next and leading_label(members, self._reports.voters(), answering) != label

    # -- the health check ----------------------------------------------------------------------

    def check_trial(self) -> None:
        """Raise ``ReadFailed`` while the trial runs or has failed, to halt a rolling restart."""
        if self._gate.trial is Trial.RUNNING:
            raise ReadFailed("this member tries its migrations on a copy of the data")
        if self._gate.trial is Trial.FAILED:
            raise ReadFailed(self._advisor.trial_failure())

    def joins_after_switch(self) -> bool:
        """Return whether this member is a new learner that counts as ready without a state.

        It receives its state only after the switch, which needs the voters to restart. A rolling
        restart that waited for that state would never finish.
        """
        if not self._parts.state.is_running:
            return False
        status = self._engine.status()
        learners = [member.id for member in status.members if member.learner]
        if status.leader is None or status.node_id not in learners:
            return False
        if self._rollout.preparation:
            return rules.may_join_later(self._gate.label, self._rollout.reports.group())
        return self._awaits_restarts()

    async def check_ready(self, timeout_s: float) -> bool:
        """Return True if the next member may stop, and False if this member takes no part.

        Raises:
            ReadFailed: the next member must not stop.
        """
        rollout = self._rollout
        ends_s = time.monotonic() + timeout_s
        while rollout.is_running and rollout.has_new_label and not rollout.knows_group:
            if time.monotonic() >= ends_s:
                raise ReadFailed(f"no leader has answered within {round(timeout_s, 2):g} s")
            await self._gate.wait_changed(POLL_S)
        # Only reports count that the member has requested after the end of its preparation.
        is_prepared = rollout.is_running and rollout.preparation is Preparation.PREPARED
        if is_prepared:
            await rollout.refresh(max(POLL_S, ends_s - time.monotonic()))
        if not (rollout.is_running and rollout.preparation):
            return False
        if not is_prepared or rollout.why_not_ready() is not None:
            raise ReadFailed(self._gate.problem())
        return True

    def check_no_rollout(self) -> None:
        """Raise ``ReadFailed`` if the member takes part in a rollout, as it may after an Abort."""
        if self._rollout.preparation:
            raise ReadFailed(self._gate.problem())

    # -- systemd -------------------------------------------------------------------------------

    async def leaves_start_to_operator(self) -> bool:
        """Return whether to tell systemd that startup is complete, even if the member is unready.

        That is allowed only outside a rollout, and only if restarting further members with this
        program cannot stop a group that still serves.
        """
        rollout = self._rollout
        if rollout.preparation or not rollout.is_running:
            return False
        if rollout.knows_group and not rollout.has_new_label:  # the group has taken its label
            return False
        if rules.is_operators_switch(self._reports.latest_state()):
            return True
        if rollout.has_new_label and not rollout.knows_group:
            return False
        try:
            await rollout.refresh(self._engine.scaled_timeout_s(FIND_GROUP_S))
        except ConsensusError:
            return rollout.is_running
        return not rules.is_stranded(self._engine.node_id, rollout.reports.group())

    def ends_start(self) -> bool:
        """Return whether to exit, so that the member's supervisor reports a failed startup."""
        rollout = self._rollout
        if not rollout.is_running or (rollout.has_new_label and not rollout.has_reports):
            self._unstuck_s = None
            return False
        name, group = self._engine.node_id, rollout.reports.group()
        now_s = time.monotonic()
        if self._unstuck_s is None or not rules.needs_restart(name, group):
            self._unstuck_s = now_s
        is_stuck = now_s - self._unstuck_s > self._engine.scaled_timeout_s(STUCK_S)
        return rules.ends_start(name, group, is_repeated=rollout.is_repeated, is_stuck=is_stuck)
