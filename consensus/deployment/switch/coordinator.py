"""Drives a switch forward on one member.

A switch consists of log entries called *steps*. Begin pauses commands, Migrate gives the group the
new label and starts the migrations, and Finish resumes commands. Adopt precedes the retry of a
migration. A member is *current* if it has the group's label, and *blocked* if it may not apply its
next entry. Its *trial* is a dry run of the migrations, and its *levels* say how far its machines
have been migrated.

| the member | does |
|---|---|
| is current, and has applied Begin | saves its state |
| is blocked, or lacks a migration that the leader has | requests the state; see ``handover`` |
| has converted rows differently than another member | fails its trial |
| has applied a migration after Migrate | saves its state |
| leads, and voters with the next label take its state | keeps the leadership |
| leads, and another voter is more suitable or has migrated further | transfers the leadership |
| leads, has passed its trial, and a majority has its new label | proposes Migrate |
| leads after Migrate, and may repeat a migration | proposes Adopt |
| leads after Migrate | proposes the migrations, and Finish once a majority has saved them |

All of it follows from the applied state and the members' reports, so it continues after a crash or
with another leader.

``docs/project/DEPLOYMENT_PROTOCOL.md`` has the numbered invariants.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Final

from consensus.deployment.switch import messages, rules
from consensus.deployment.switch.adoption import Adoption
from consensus.deployment.switch.entries import encode_migration, encode_step
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.handover import Handover
from consensus.deployment.switch.reports import SwitchReports
from consensus.deployment.switch.rules import Action, SwitchState, SwitchStep, Trial
from consensus.deployment.versions.admission import Admission
from consensus.errors import ConsensusError, StateUnavailable
from consensus.node.parts import NodeParts
from consensus.problems import Code, Problem, cause_of
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.logs import get_logger
from consensus.runtime.timeouts import PROPOSE_TIMEOUT_S
from consensus.services.reports.exchange import Exchange
from consensus.services.reports.standing import without_distrusted
from consensus.services.service import Service

log = get_logger("consensus.member.switch.coordinator")

POLL_S: Final = 0.05
URGENT_POLL_S: Final = 0.015
"""The polling interval while commands wait only for the members, and not for an operator."""
EXCHANGE_S: Final = 0.25
REPORT_AGE_MAX_S: Final = 2 * EXCHANGE_S
"""Migrate and Abort rely on a voter's label only for this long after its last report."""
TRANSFER_TIMEOUT_S: Final = 2.0
CATCH_UP_TIMEOUT_S: Final = 2.0
STALL_S: Final = 3.0
"""A voter that lags for this long probably needs a snapshot."""


class Coordinator(Service):
    """Moves a switch forward, as far as this member can.

    Args:
        admission: knows the pending scripts and migrations.
        save_state: returns when a restart runs no command up to the given index.
        changed_index: returns the index of the last entry that may have changed a machine.
        is_skipped: returns whether an operator has skipped the entry at an index.
        migrate_index: returns the index of the last Migrate, or 0.
        next_release: returns the Raftyard release that a new command activates.
        active_release: returns the release that the group has activated.
    """

    def __init__(
        self,
        parts: NodeParts,
        gate: ProgramGate,
        reports: SwitchReports,
        exchange: Exchange,
        admission: Admission,
        handover: Handover,
        tasks: TaskSupervisor,
        save_state: Callable[[int], Awaitable[None]],
        changed_index: Callable[[], int],
        is_skipped: Callable[[int], bool],
        migrate_index: Callable[[], int],
        next_release: Callable[[], tuple[int, int]],
        active_release: Callable[[], tuple[int, int]],
    ) -> None:
        self._parts = parts
        self._engine = parts.engine
        self._gate = gate
        self._reports = reports
        self._exchange = exchange
        self._admission = admission
        self._handover = handover
        self._tasks = tasks
        self._save_state = save_state
        self._changed_index = changed_index
        self._is_skipped = is_skipped
        self._migrate_index = migrate_index
        self._next_release = next_release
        self._adoption = Adoption(
            parts,
            gate,
            reports,
            tasks,
            propose_step=self.propose_step,
            save_state=save_state,
            active_release=active_release,
        )
        self._could_commit_s = self._had_source_s = self._had_log_s = time.monotonic()
        self.stall: Problem | None = None
        """Why this member, as the leader, cannot commit."""

    def start(self) -> None:
        self._gate.listeners.append(self._exchange.request)
        self._gate.step_listeners.append(self._adoption.note_step)
        self._exchange.listeners += [self._adoption.note_reports, self._note_reports]
        if self._gate.is_enforced:
            self._tasks.run_once("switch", self._run)

    def _note_reports(self) -> None:
        if self._gate.is_switching:
            self._gate.wake()

    def founding_entries(self, release: tuple[int, int]) -> list[bytes]:
        """Return the Adopt step that gives a new or restored group its label, if it needs one."""
        self._adoption.note_founding(release)
        if self._gate.is_settled:
            return []
        step = SwitchStep(Action.ADOPT, self._gate.label, self._parts.applier.applied.index)
        return [encode_step(step, release)]

    async def propose_step(self, action: Action, label: str, *, is_automatic: bool = False) -> None:
        """Propose the next step of the switch, and return when this member has applied it."""
        state = self._gate.state.value
        layout = self._gate.stored_layout() if action is Action.MIGRATE else ""
        levels = rules.named_levels(action, state, self._gate.levels.current())
        after = self._parts.applier.applied.index if action is Action.ADOPT else state.step_index
        is_recorded = action is Action.ABORT
        step = SwitchStep(
            action, label, after, layout, levels, is_automatic, is_recorded=is_recorded
        )
        await self._propose(encode_step(step))

    def with_remedies(self, problems: Iterable[str]) -> list[str]:
        """Return ``problems`` with their remedies adapted to the state of the switch.

        For example, a migration that fails after Migrate can no longer be answered with an Abort.
        """
        state = self._gate.state.value
        if not state.is_open:
            return [*map(self._with_way_to_deploy, problems)]
        if not state.is_migrating or self._gate.trial is not Trial.NONE:
            return list(problems)
        others = []
        causes = []
        for problem in problems:
            if Problem.of(problem).code is Code.MIGRATION_FAILED:
                causes.append(cause_of(problem))
            else:
                others.append(problem)
        if state.next_label is not None:  # the operator has followed the remedy
            return others
        if not causes and self._has_skipped_migration():
            causes.append("an operator has skipped a migration")
        return [*map(self._migration_failed, causes), *others]

    def _with_way_to_deploy(self, problem: str) -> str:
        needs_command = self._gate.is_enforced and not self._gate.has_auto_switch
        return messages.with_switch_command(problem) if needs_command else problem

    def _migration_failed(self, cause: str) -> str:
        gate = self._gate
        members = self._reports.members()
        is_running = self._parts.state.is_running
        answering = self._reports.answering() if is_running else members
        voters = self._reports.voters() if is_running else []
        down = sorted(set(voters) - answering.keys())
        further = self._further_voters()
        if further or self._reports.own.has_other_levels:
            sources = further or rules.state_holders(members)
            return messages.migration_failed_here(cause, sources, down)
        on_all = is_running and not down and self._may_adopt(gate.state.value)
        problem = messages.migration_failed(cause, members, answering, on_all_voters=on_all)
        return self._with_way_to_deploy(problem)

    def _further_voters(self) -> list[str]:
        """Return the voters on which a migration has succeeded that has failed on this member."""
        gate = self._gate
        state = gate.state.value
        if not (state.awaits_finish and gate.is_current and self._parts.state.is_running):
            return []
        index = self._parts.applier.applied.index
        levels = gate.levels.current()
        return rules.further_voters(
            state, levels, index, self._reports.members(), self._reports.voters()
        )

    def _has_skipped_migration(self) -> bool:
        """Return whether a migration is still pending because an operator has skipped it.

        Any skipped entry after Migrate counts, because there is no reason to skip anything else
        there.
        """
        # The last step may be the Abort of a further Begin.
        first_index = self._migrate_index() or self._gate.state.value.step_index
        indexes = range(first_index, self._parts.applier.applied.index + 1)
        is_pending = self._gate.is_current and self._admission.needs_migration()
        return is_pending and any(map(self._is_skipped, indexes))

    async def _run(self) -> None:
        gate = self._gate
        exchanged_s = stepped_s = 0.0
        step_index = -1
        while True:
            self._reports.note_time()
            progress = self._reports.own
            self._follow()
            can_commit = self._check_voters()
            if gate.is_settled:
                await gate.wait_changed()
                continue
            if gate.state.value.is_open:
                self._engine.elect_early()
            if (latest := self._reports.latest_state().step_index) != step_index:
                step_index, stepped_s = latest, time.monotonic()
            urgent_s = _urgent_poll_s(time.monotonic() - stepped_s)
            awaits_source = self._handover.awaits_source()
            if time.monotonic() >= exchanged_s + (urgent_s if awaits_source else EXCHANGE_S):
                exchanged_s = time.monotonic()
                self._exchange.request()
            leads = self._engine.status().leader == self._engine.node_id
            if leads:
                with contextlib.suppress(ConsensusError):  # the next round tries again
                    await self._lead(can_commit=can_commit)
            if self._reports.own == progress:
                is_urgent = awaits_source or (leads and progress.state.is_automatic)
                await gate.wait_changed(urgent_s if is_urgent else POLL_S)

    def _follow(self) -> None:
        """Start the actions in the module's table that do not depend on being the leader.

        This also ends waits that have lasted too long, for a migrated state or for log entries.
        """
        progress = self._reports.own
        further = self._further_voters()
        lacks_leaders_migration = bool(further) and self._engine.status().leader in further
        self._handover.follow(lacks_migration=lacks_leaders_migration)
        self._check_source()
        self._check_log()
        self._compare_tables()
        index = self._parts.applier.applied.index
        if self._reports.has_unsaved_levels:
            self._tasks.run_once("save the migrated state", self._save_levels)
        elif progress.state.awaits_finish and self._reports.note_tried(index):
            self._exchange.request()
        if progress.must_save:
            self._tasks.run_once("save the state of Begin", partial(self._save, progress.state))

    def _compare_tables(self) -> None:
        """Fail the trial if another member's row migration gave different rows (invariant 17)."""
        gate = self._gate
        if gate.trial not in (Trial.PASSED, Trial.OMITTED):
            return
        if differing := rules.differing_tables(self._engine.node_id, self._reports.answering()):
            cause = messages.table_differs(*differing[0])
            log.error("the trial has failed", cause=cause)
            gate.trials.note(gate.state.value, Trial.FAILED, cause)

    def _have_equal_tables(self, begun: SwitchState) -> bool:
        name, members = self._engine.node_id, self._reports.members()
        matches = self._engine.match_indexes() or {}
        reporting = self._reports.reporting(self._engine.scaled_timeout_s(STALL_S))
        with_begin = [each for each in reporting if matches.get(each, 0) >= begun.step_index]
        return rules.have_equal_tables(name, {each: members[each] for each in (name, *with_begin)})

    def _check_source(self) -> None:
        """Stop waiting for another member's migrated state if nobody has offered it for a while.

        Say the trial failed on c, but a and b went on to Migrate. Then c waits for their state,
        because the migrations would probably fail on c again. If neither can send it, c must run
        them after all.
        """
        gate = self._gate
        now_s = time.monotonic()
        waits = gate.trials.avoids_migrations and gate.is_blocked and gate.is_current
        has_leader = self._engine.status().leader is not None
        if not (waits and has_leader) or rules.takes_state(
            self._reports.own, self._reports.answering(), self._reports.voters()
        ):
            self._had_source_s = now_s
        elif now_s > self._had_source_s + self._engine.scaled_timeout_s(STALL_S):
            gate.trials.avoids_migrations = False

    def _check_log(self) -> None:
        """Mark this member as blocked if it is not current and has long been behind the leader.

        Say the group has v1, but this member and the leader have restarted with v2. This member
        needs a snapshot, which a leader with another label may not send (invariant 3). So it
        receives no entry that could block it, and the others would keep waiting for it to catch up.
        """
        gate, applier = self._gate, self._parts.applier
        now_s = time.monotonic()
        is_idle = not (applier.scheduler.has_batches or applier.is_restoring)
        can_block = is_idle and not (gate.is_current or gate.is_blocked or gate.is_founding)
        leader = self._reports.members().get(self._engine.status().leader or "")
        if not (can_block and leader and leader.state_index > applier.applied.index):
            self._had_log_s = now_s
        elif now_s > self._had_log_s + self._engine.scaled_timeout_s(STALL_S):
            gate.block_behind_log()

    def _check_voters(self) -> bool:
        """Return False if this leader cannot commit until lagging voters catch up.

        Say the leader a runs v2 while the group has v1, b is far behind, and c is down. If b needs
        a snapshot, a may not send one, because a is not current (invariant 3). If that lasts long,
        this sets ``stall``, a problem for the status. For a current leader, the result is True.
        """
        gate = self._gate
        name = self._engine.node_id
        may_stall = not (gate.is_current or gate.is_blocked)
        matches = (self._engine.match_indexes() if may_stall else None) or {}
        voters = self._reports.voters() if matches else []
        lagging = rules.lagging_voters(name, matches, voters)
        if not lagging:
            self._could_commit_s = time.monotonic()
            self.stall = None
        elif time.monotonic() > self._could_commit_s + self._engine.scaled_timeout_s(STALL_S):
            absent = sorted(set(voters) - matches.keys())
            self.stall = messages.stalled(name, gate.state.value.label, lagging, absent)
        return not lagging

    async def _save(self, begun: SwitchState) -> None:
        """Save the state as of Begin, and report the success or the error to the group."""
        try:
            await self._parts.applier.wait_applied(begun.step_index)
            await self._save_state(begun.step_index)
        except StateUnavailable:
            pass  # a query runs, for example; the next round tries again
        except (ConsensusError, TypeError, OSError) as error:
            self._reports.note_saved(begun, str(error) or type(error).__name__)
        else:
            self._reports.note_saved(begun)

    async def _save_levels(self) -> None:
        """Save the state after a migration, and tell the leader (invariant 7)."""
        applier = self._parts.applier
        await applier.between_batches()  # a migration that is running may still fail
        levels = self._gate.levels.current()
        index = applier.applied.index
        try:
            await self._save_state(self._changed_index())
        except StateUnavailable:
            return  # the next round tries again
        except (ConsensusError, TypeError, OSError) as error:
            if applier.paused.is_set() or applier.is_restoring:
                return
            # The member has this state, and keeps the log that leads to it. Waiting would not end.
            log.warning("the migrated state was not saved", reason=cause_of(error))
        if levels == self._gate.levels.current():
            self._reports.note_levels(levels, index)

    async def _lead(self, *, can_commit: bool) -> None:
        """Take the leader's next action: transfer leadership, propose Migrate, or migrate.

        ``can_commit`` is False while too many voters lag behind for this leader to commit an entry.
        Migrate is not proposed then.
        """
        if self._handover.keeps_leadership():
            return
        name = self._engine.node_id
        members = self._reports.members()
        voters = self._reports.voters()
        reachable = self._engine.match_indexes() or {}
        has_joiner = any(index == 0 and each not in voters for each, index in reachable.items())
        answering = self._reports.answering()
        reporting = self._reports.reporting(self._engine.scaled_timeout_s(REPORT_AGE_MAX_S))
        better = rules.better_leaders(name, members, voters, answering, has_joiner=has_joiner)
        better = better or self._further_voters() or self._handover.needed_sources()
        better = without_distrusted(better, self._exchange.table)
        state = self._gate.state.value
        # These members have Begin in their logs, so their next reports can show a running trial.
        untried = {
            each
            for each in (() if state.is_automatic else reporting)
            if members[each].state != state and not members[each].is_blocked
            if reachable.get(each, 0) >= state.step_index
        }
        if target := next(filter(reachable.__contains__, better), None):
            await self._transfer_leadership(target)
        elif can_commit and rules.may_migrate(name, members, voters, reporting - untried):
            if self._have_equal_tables(state):
                await self.propose_step(Action.MIGRATE, self._gate.label)
        elif self._gate.is_current and state.awaits_finish:
            await self._migrate(state, has_reports=reachable.keys() <= members.keys())

    async def _transfer_leadership(self, target: str) -> None:
        log.info("transferring the leadership for the switch", target=target)
        timeout_s = self._engine.scaled_timeout_s(TRANSFER_TIMEOUT_S)
        await self._engine.transfer_automatically(target, timeout_s)

    async def _migrate(self, state: SwitchState, *, has_reports: bool) -> None:
        """Propose the migrations in turn, and then Finish. Stop if one fails or has no effect.

        ``has_reports`` says that every reachable member has reported. A retry needs that, because
        the earlier attempt may have succeeded on one of them.
        """
        # The log may have a migration of an earlier leader, and the decision to skip it.
        await self._parts.reads.wait(self._engine.scaled_timeout_s(CATCH_UP_TIMEOUT_S))
        proposed = None
        while True:
            # A migration that is running looks like a migration that has succeeded.
            await self._parts.applier.between_batches()
            if self._gate.state.value != state or self._has_skipped_migration():
                return
            command = self._admission.next_migration()
            if command is None and not self._admission.needs_migration():
                await self._finish(state)
            if command is None or command == proposed:
                return
            if proposed is None and self._changed_index() > self._gate.migrate_index:
                # The log may have an attempt that has succeeded only on others (invariant 6).
                if has_reports and self._may_adopt(state):
                    await self.propose_step(Action.ADOPT, state.label)
                return
            await self._propose(encode_migration(state.label, command, self._next_release()))
            proposed = command

    def _may_adopt(self, state: SwitchState) -> bool:
        answering, voters = self._reports.answering(), self._reports.voters()
        name = self._engine.node_id
        have_told = rules.may_adopt(name, state, self._changed_index(), answering, voters)
        return have_told and not self._further_voters()

    async def _finish(self, state: SwitchState) -> None:
        gate = self._gate
        self._follow()  # begins to save the last migration
        if rules.may_finish(
            state, gate.levels.current(), self._reports.members(), self._reports.voters()
        ):
            await self.propose_step(Action.FINISH, state.label)

    async def _propose(self, command: bytes) -> None:
        timeout_s = self._engine.scaled_timeout_s(PROPOSE_TIMEOUT_S)
        loop = asyncio.get_running_loop()
        (outcome,) = await self._parts.proposals.propose_all([command], timeout_s, loop)
        if isinstance(outcome, ConsensusError):
            raise outcome


def _urgent_poll_s(step_age_s: float) -> float:
    """Return the polling interval, which grows with the time since the last step.

    Frequent polls would take CPU time from a leader that is saving or sending a large state.
    """
    return min(max(URGENT_POLL_S, step_age_s / 10), POLL_S)
