"""Tracks one member's preparation for a rollout, and reports it to the group.

A member *takes part* in a rollout if it restarts with ``auto_switch`` and a label that is new both
to it and to the group. Its *preparation* consists of the compatibility check and the *early trial*,
a dry run of the migrations before the switch begins. The *host*, the object that runs the member,
performs both. A ``PreparationNote`` on disk lets a preparation continue across restarts.

Voters that still apply commands with the group's program are *serving*. A machine's *level* is its
version and its number of applied SQL scripts.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import Final

from consensus.deployment.recorder import ProgramRecorder
from consensus.deployment.rollout import messages, rules
from consensus.deployment.rollout.reports import RolloutReports
from consensus.deployment.rollout.rules import Preparation, Wait
from consensus.deployment.switch.drops import Drops
from consensus.deployment.switch.entries import digest_of
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.reports import SwitchReports
from consensus.deployment.switch.rules import Levels, SwitchState
from consensus.deployment.versions.activation import Activation
from consensus.errors import ConsensusError, ReadFailed
from consensus.node.parts import NodeParts
from consensus.problems import Problem
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.logs import get_logger
from consensus.services.checks.monitor import Monitor
from consensus.services.service import Service
from consensus.storage.program_record import PreparationNote, ProgramRecord

log = get_logger("consensus.member.rollout")

POLL_S: Final = 0.05
ASK_TIMEOUT_S: Final = 1.0


class RolloutService(Service):
    """Reports this member's ``RolloutProgress``. The host runs the early trial.

    | the member | ``has_new_label`` | ``knows_group`` | ``preparation`` |
    |---|---|---|---|
    | lacks ``auto_switch``, or has kept its label | no | no | ``NONE`` |
    | has a new label, and has not reached a leader | yes | no | ``RUNNING``, by its own state |
    | takes part | yes | yes | its outcome |
    | is in an operator's switch, or was overtaken | yes | yes | ``NONE`` |
    | has seen the group take its label | no, for the rest of the run | yes | ``NONE`` |
    """

    def __init__(
        self,
        parts: NodeParts,
        gate: ProgramGate,
        switches: SwitchReports,
        monitor: Monitor,
        *,
        activation: Activation,
        drops: Drops,
        recorder: ProgramRecorder,
        tasks: TaskSupervisor,
    ) -> None:
        self._parts = parts
        self._engine = parts.engine
        self._gate = gate
        self._switches = switches
        self._monitor = monitor
        self._exchange = monitor.exchange
        self._activation = activation
        self._recorder = recorder
        self._tasks = tasks
        self.reports = RolloutReports(switches, drops, monitor.exchange.table)
        self.allows_trial = False
        """Whether the host may run the early trial now. The gate wakes it at each change."""
        self.delays_start = False
        """Whether the label has changed, and the old or the new program has ``auto_switch``."""
        self.is_running = False
        self.has_new_label = False
        self.knows_group = False
        self._last_label: str | None = None
        self._note: PreparationNote | None = None
        self.is_repeated = False
        """Whether this preparation had already begun before the member's last restart."""
        self._outcome = Preparation.RUNNING
        self._started_s = time.monotonic()

    def open(self) -> None:
        gate = self._gate
        if not (gate.is_enforced and gate.trials.are_expected):
            return
        record = ProgramRecord.read(self._engine.data_directory)
        self._last_label = record.last_label
        was_current = self._was_current(gate.label)
        if not gate.has_auto_switch:
            self.delays_start = record.had_auto_switch and not was_current
            return
        self._note = record.preparation
        self.has_new_label = rules.has_new_label(gate.label, self._note, was_current=was_current)
        self.delays_start = self.has_new_label and record.last_label is not None
        self.reports.publish(self.reports.own._replace(is_new=record.last_label is None))

    def start(self) -> None:
        if not self._gate.is_enforced:
            return
        self.is_running = True
        note = self._note
        if note is not None and note.label == self._gate.label:
            if note.program != self._recorder.program_digest:
                note = self._new_note(note.group_label, None)
            self.is_repeated = note.began_index is not None
            self._keep(note)
        else:
            self._keep(None)
        self._exchange.listeners += [self._update, self._check_again]
        self._gate.listeners.append(self._update)
        self._update()
        if self.has_new_label:
            self._tasks.run_once("find the label of the group", self._find_group)

    def close(self) -> None:
        self.is_running = False

    # -- the preparation -----------------------------------------------------------------------

    @property
    def preparation(self) -> Preparation:
        """The state of the preparation that this member reports to the others."""
        return Preparation(self.reports.own.preparation)

    @property
    def shown_preparation(self) -> Preparation:
        """The state shown in the status. Unlike ``preparation``, it depends on other members."""
        wait = self.why_not_ready()
        if wait is Wait.ABORTED:
            return Preparation.ABORTED
        return Preparation.FAILED if wait and wait.is_failure else self.preparation

    @property
    def preparation_s(self) -> float:
        """The time since this member's startup if it takes part in a rollout; otherwise 0."""
        return time.monotonic() - self._started_s if self.preparation else 0.0

    def note_trial(self, failure: str) -> None:
        """Record why the check or the early trial failed; "" if both have passed."""
        failure = failure or self._why_outdated()
        self._outcome = Preparation.FAILED if failure else Preparation.PREPARED
        self._gate.trials.reject(failure)
        if failure:
            log.error("the program will not be deployed", label=self._gate.label, cause=failure)
        else:
            log.info("this member is prepared", label=self._gate.label)
        self._update()

    def _why_outdated(self) -> str:
        """Return why this program is too old for the data of every serving voter, or "".

        Say c was down while a and b migrated to schema version 3, and restarts with a program that
        knows only version 2. That passes the compatibility check on c's old data. But a and b could
        not start with it, so c's status must not advise restarting them with it.

        The result is "" on a member that has never had the group's label, which never gives that
        advice. It is also "" if the switch that ran the migration is unfinished, and a majority
        without the serving voters could still replace it, discarding the migrated data.
        """
        if self.reports.own.is_new:
            return ""
        group = self.reports.group()
        if rules.can_discard_migrations(self._gate.label, group):
            return ""
        causes = [
            self._gate.levels.why_outdated(group.rollouts[name].needed_levels)
            for name in rules.serving_voters(group)
        ]
        return causes[0] if causes and all(causes) else ""

    def _check_again(self) -> None:
        """Fail the preparation if the others have since run a migration that this program lacks."""
        is_prepared = self.is_running and self.preparation is Preparation.PREPARED
        if is_prepared and (failure := self._why_outdated()):
            self.note_trial(failure)

    def note_clean_stop(self) -> None:
        """Let the next startup count as a new preparation, which allows a Begin after an Abort."""
        outcome = self.preparation or self._outcome
        if (
            self.is_running
            and self._note
            and rules.stop_renews(outcome, self._switches.latest_state())
        ):
            self._keep(self._note._replace(began_index=None))

    def _was_current(self, label: str) -> bool:
        return self._last_label == digest_of(label).hex()

    def _is_blocked_after_own_label(self) -> bool:
        """Return whether the log continues with another program, after a part with this one.

        Say the group has rolled back from v2 to v1, and all members crash and start with v2. They
        replay the log only up to the rollback, so all report v2 as the group's label. It is still
        new, and the members must take part once one with v1 has applied the rest.
        """
        gate = self._gate
        return self.delays_start and gate.is_blocked and gate.state.value.label == gate.label

    def _is_overtaken(self, state: SwitchState) -> bool:
        if self._note is None or not self.knows_group:
            return False
        return rules.is_overtaken(state, self._note, was_current=self._was_current(state.label))

    def _new_note(self, group_label: str, began_index: int | None) -> PreparationNote:
        program = self._recorder.program_digest
        return PreparationNote(self._gate.label, program, group_label, began_index)

    def _keep(self, note: PreparationNote | None) -> None:
        self._note = note
        self._recorder.keep_preparation(note)

    async def _find_group(self) -> None:
        """Learn the group's label from the leader, and record when the preparation began.

        It records the group's commit index. If that is 90, and a switch is aborted at index 100,
        this preparation is older than the Abort, and must not cause another attempt.
        """
        timeout_s = self._engine.scaled_timeout_s(ASK_TIMEOUT_S)
        while True:
            with contextlib.suppress(ConsensusError, TimeoutError):
                index = await self.refresh(timeout_s)
                # The member and the others must know whether it can apply all commands.
                has_own_label = self._gate.state.value.label == self._gate.label
                if self.preparation or (self.delays_start and has_own_label):
                    async with asyncio.timeout(timeout_s):
                        await self._parts.applier.wait_paused(index)
                if not (self.preparation and self._gate.is_founding):
                    break
            await self._gate.wait_changed(POLL_S)
        note = self._note or self._new_note(self._switches.latest_state().label, None)
        began_index = index if note.began_index is None else note.began_index
        if note.group_label != self._gate.label or self._is_blocked_after_own_label():
            self._keep(note._replace(began_index=began_index))
        self.knows_group = True
        self.reports.publish(self.reports.own._replace(began_index=began_index))
        self._update()
        self._gate.wake()

    async def refresh(self, timeout_s: float) -> int:
        """Exchange reports with a confirmed leader, and return its commit index."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                index = await self._engine.read_index(timeout_s)
                while self.is_running and not await self._exchange.refresh():
                    await self._gate.wait_changed(POLL_S)
                if not self.is_running:
                    raise self._parts.state.error()
                return index
        raise ReadFailed(f"no leader has answered within {round(timeout_s, 2):g} s")

    def _update(self) -> None:
        """Recompute this member's progress, and publish it if it has changed."""
        if not self.is_running:
            return
        gate = self._gate
        preparation = Preparation.NONE
        allows_trial = False
        if self.has_new_label:
            state = self._switches.latest_state()
            is_deployed = state.label == gate.label and not self._is_blocked_after_own_label()
            if self.knows_group and is_deployed:
                self.has_new_label = False
                self._keep(None)
            elif rules.takes_part(gate.label, state) and not self._is_overtaken(state):
                has_failed = gate.trials.has_failed or (self.knows_group and gate.trials.rejection)
                preparation = Preparation.FAILED if has_failed else self._outcome
                # After a Begin for this label, the trial of that switch takes over.
                is_early = self.knows_group and state.next_label != gate.label
                allows_trial = is_early and not gate.trials.has_failed
        codes = {problem.code for problem in self._monitor.reported.texts()}
        progress = self.reports.own._replace(
            preparation=preparation,
            has_release=True,
            is_paused=gate.is_settled and self._parts.applier.paused.is_set(),
            problem_code=min(codes.intersection(rules.OBSTRUCTING_CODES), default=""),
            needed_levels=self._needed_levels(),
        )
        if self.reports.publish(progress) or allows_trial != self.allows_trial:
            self.allows_trial = allows_trial
            self._exchange.request()
            gate.wake()

    def _needed_levels(self) -> Levels:
        """Return the levels that a program needs to use this member's data; empty if unknown.

        During a switch, a migration counts only once its result is saved, because it may still
        fail.
        """
        gate = self._gate
        is_migrating = gate.state.value.awaits_finish and gate.is_current and not gate.is_blocked
        is_saved = is_migrating and self._switches.own.levels == gate.levels.current()
        return gate.levels.needed() if gate.is_settled or is_saved else ()

    # -- the status ----------------------------------------------------------------------------

    def why_not_ready(self) -> Wait | None:
        """Return why the member is not ready, by the last reports; None if it takes no part."""
        if not (self.is_running and self.preparation):
            return None
        if self.preparation is not Preparation.FAILED and not self.has_reports:
            if self.knows_group and self._switches.latest_state().is_automatic:
                return Wait.HANDOVER
            is_prepared = self.preparation is Preparation.PREPARED
            return Wait.SILENT_VOTERS if is_prepared else Wait.PREPARING
        return rules.why_not_ready(self._engine.node_id, self.reports.group())

    @property
    def has_reports(self) -> bool:
        """Whether a leader keeps the reports of the other members up to date."""
        return self.knows_group and self._engine.status().leader is not None

    def problem(self) -> Problem | None:
        """Return the rollout's problem for the status, or None to use that of the switch."""
        gate = self._gate
        if not self.is_running:
            return None
        if not self.preparation:
            return messages.without_part(self._engine.node_id, self.reports.group())
        if self.preparation is not Preparation.FAILED and not self.has_reports:
            return None if self.reports.own.is_new else messages.waits_for_leader(gate.label)
        cause = gate.trials.rejection or messages.trial_failed(gate.trials.cause)
        return messages.problem(
            self._engine.node_id, self.reports.group(), self.why_not_ready(), cause
        )
