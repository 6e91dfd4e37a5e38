"""Applies the ``rules`` to one member: which entries it passes, and which calls it takes.

An entry passes the gate twice. ``passable`` looks ahead, so that the member pauses before an entry
of another program, between two commands. ``take`` then changes the state as the entries are
applied.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import repeat
from operator import attrgetter
from typing import Any, Final, NamedTuple

from consensus.errors import DataDamaged, ReadFailed, StateUnavailable, StorageError, SwitchUnderWay
from consensus.group.program.switch import entries as formats
from consensus.group.program.switch import messages, rules
from consensus.group.program.switch.entries import SwitchSection
from consensus.group.program.switch.levels import MachineLevels
from consensus.group.program.switch.lookahead import Lookahead, Passage
from consensus.group.program.switch.promises import Promises
from consensus.group.program.switch.rules import (
    Levels,
    Members,
    SwitchProgress,
    SwitchState,
    SwitchStep,
    Trial,
)
from consensus.group.program.switch.trials import LastTrial
from consensus.group.program.versions.activation import HEADER_KIND
from consensus.group.reports.table import ReportTable
from consensus.group.service import Service
from consensus.machines.outcomes.results import refusal_result
from consensus.node.parts import NodeParts
from consensus.problems import Code, Problem
from consensus.runtime.behaviours import ROLLOUTS, SWITCHES
from consensus.runtime.logs import get_logger
from consensus.statemachine import GroupTime
from consensus.types import Committed, Entry

log = get_logger("consensus.group.switch.gate")

DROPPED: Final = "the command was not applied, because the group switches its program"

_new: Final = tuple.__new__
_command_of: Final = attrgetter("command")
_HEADER_KINDS: Final = repeat((HEADER_KIND, formats.COMMAND_KIND, formats.MIGRATION_KIND))


class WayBack(NamedTuple):
    """A kept backup, the label of its program, and whether only a restore can go back to that."""

    path: str = ""
    label: str = ""
    needs_restore: bool = False


class ProgramGate(Service):
    """The label of one member's program, and the state of the switch that the member has applied.

    Args:
        parts: the node.
        reports: has the progress of the other members.
        group_time: has the active release.
        program_label: returns the label that the machines declare.
        needs_migration: returns whether a script or a migration of the program is pending.
        has_failed: returns whether such a migration has failed.
        stored_layout: returns the hash of the layout of the state that the member has loaded.
        levels: knows how far the machines have been migrated.

    | the member | ``is_current`` | ``is_settled`` | ``can_read`` | ``is_blocked`` |
    |---|---|---|---|---|
    | has the group's label, and no switch is open | yes | yes | yes | no |
    | has the former label after Begin | yes | no | yes | no |
    | has the next label after Begin | no | no | without migrations | no |
    | has passed Migrate | yes | no | after the migrations | no |
    | has a label that the group does not name | no | no | no | no |
    | has met an entry or a snapshot of another program | either | no | no | yes |
    | has met a step of a leader with other migrations | either | no | no | yes |

    Only ``_update`` assigns ``is_current`` and ``is_settled``. It follows each change of ``state``,
    ``_obstacle`` and ``_has_machines``. A member without machines is always blocked.

    From Begin on, ``is_saved`` says that the member can restart with another program.
    """

    section = formats.SWITCH
    state: SwitchSection

    def __init__(
        self,
        parts: NodeParts,
        reports: ReportTable,
        group_time: GroupTime,
        program_label: Callable[[], str],
        needs_migration: Callable[[], bool],
        has_failed: Callable[[], bool],
        stored_layout: Callable[[], str],
        levels: MachineLevels,
    ) -> None:
        self._parts = parts
        self._reports = reports
        self._time = group_time
        self._program_label = program_label
        self._needs_migration = needs_migration
        self._has_failed = has_failed
        self.stored_layout = stored_layout
        self.levels = levels
        self.state = self.new_state()
        self.loaded = SwitchState()
        """The state in the snapshot that was loaded last."""
        self.migrate_index = 0
        """The index of the last Migrate or Adopt since that snapshot, or 0."""
        self.trials = LastTrial(self._update)
        self.promises = Promises(parts.applier.unapplied)
        self.way_back: Callable[[], WayBack] = WayBack
        """``KeptBackup`` assigns it, and calls ``publish`` when the result changes."""
        self.stall: Problem | None = None
        """Why this member, as the leader, cannot commit."""
        self.explain: Callable[[], Problem | None] = lambda: None
        """Returns a more specific ``problem``, if another service knows one."""
        self._noted: dict[str, Any] = {"can_receive": True, "tried_index": 0}
        """The fields of ``progress`` that other services provide."""
        self._opened_ms = 0
        """The group's time when commands began to wait. 0 without a switch, and after a restore
        until ``note_time``."""
        self.label = ""
        """The program's label if it is enforced. It and ``_header`` are set by ``open``."""
        self._header = b""
        """Precedes each command of this label in the log."""
        self.has_auto_switch = False
        """Whether restarts deploy the program. Only the advice of messages depends on it."""
        self.is_enforced = False
        """False for a plain machine, another engine and a replay, which ignore their labels."""
        self.is_current = True
        """Whether the member's state belongs to its program."""
        self.is_settled = True
        """Whether the member is current and no switch is open, so that it takes commands."""
        self.listeners: list[Callable[[], None]] = []
        """Called when ``progress`` has changed."""
        self._changed = asyncio.Event()
        """Set and replaced at each change, so it is never set when a wait begins."""
        self._lookahead = Lookahead(self.promises, self.trials, levels, stored_layout)
        self._obstacle: Passage | None = None
        """Why the member cannot pass its next entry; None unless it is blocked."""
        self._saved_levels: tuple[Levels, int] = (), 0
        """After Migrate, the levels of the state on disk, and an index at which it had them."""
        self._has_machines = True
        """False after a snapshot of another program, whose machines were not loaded."""
        self._saved_begin = 0
        """The index of the last Begin whose state this process has saved, or 0."""
        self._save_error = ""
        """Why saving the state of the open Begin has failed. Each step clears it."""

    def open(self) -> None:
        label = self._program_label()
        self.is_enforced = self._parts.engine.capabilities.state_transfer
        self.label = label if self.is_enforced else ""
        self._header = formats.command_header(self.label)
        self._reports.own["label"] = self.label
        self.promises.load(self._parts.engine.data_directory)
        self.trials.load(self._parts.engine.data_directory)
        own_entries = (*formats.LOGGED_STEPS, formats.MIGRATION_KIND)
        self._parts.proposals.use_gate(own_entries, self._certain_to_run)
        self._update()

    def close(self) -> None:
        self.wake()

    def _update(self) -> None:
        state = self.state.value
        if self.is_enforced:
            self.is_current = self._has_machines and rules.may_save(self.label, state)
            self.is_settled = self.is_current and not (state.is_open or self._is_blocked)
        self.publish()
        for listener in self.listeners.copy():
            listener()
        self.wake()

    def publish(self) -> None:
        """Put ``progress`` into this member's report. Unlike ``_update``, it calls no listener."""
        label, state, *details = self.progress
        self._reports.own["switch"] = [label, state.fields(), *details]
        self._reports.own["version"] += 1

    def note(self, **fields: Any) -> bool:
        """Publish fields of ``progress``, and return whether one has changed."""
        if has_changed := not fields.items() <= self._noted.items():
            self._noted |= fields
            self.publish()
        return has_changed

    def wake(self) -> None:
        """End all calls of ``wait_changed``."""
        self._changed.set()
        self._changed = asyncio.Event()

    @property
    def has_release_0_8(self) -> bool:
        """Whether the member has applied the activation that the new steps of 0.8 need."""
        return ROLLOUTS.applies_in(self._time.release)

    @property
    def is_switching(self) -> bool:
        """Whether the member is in a switch, or has missed one."""
        return self.state.value.is_open or self._is_blocked

    async def wait_changed(self, timeout_s: float | None = None) -> None:
        """Return when ``progress`` changes or the member stops, or after ``timeout_s``."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._changed.wait()

    # -- what the members know about each other ------------------------------------------------

    @property
    def progress(self) -> SwitchProgress:
        """What this member tells the others."""
        state = self.state.value
        obstacle = self._obstacle or Passage(0)
        way_back = self.way_back()
        levels, levels_index = self._saved_levels
        progress = SwitchProgress(
            self.label,
            state,
            self._is_blocked,
            needed_label=obstacle.needed_label,
            opened_ms=self._opened_ms,
            backup_path=way_back.path,
            backup_label=way_back.label,
            needs_restore=way_back.needs_restore,
            levels=levels,
            levels_index=levels_index,
            has_other_levels=obstacle.has_other_levels,
            state_index=self._parts.applier.applied.index if self._is_blocked_with_state else 0,
            **self._noted,
        )
        if state.next_label is None:
            return progress
        # A member that is not current has run no command since it has loaded its state.
        is_saved = self._saved_begin == state.step_index or not self.is_current
        return progress._replace(
            is_saved=is_saved,
            error=self._save_error,
            trial=self.trial,
            has_loaded_begin=self.label == state.next_label and self.loaded.next_label is not None,
        )

    @property
    def _is_blocked(self) -> bool:
        return self._obstacle is not None

    @property
    def _is_blocked_with_state(self) -> bool:
        return self._is_blocked and self._has_machines

    @property
    def trial(self) -> Trial:
        """This member's trial for the open Begin."""
        state = self.state.value
        if self._is_blocked:
            return Trial.FAILED if self.trials.outcome_for(state) is Trial.FAILED else Trial.NONE
        is_due = self.trials.are_expected and self.is_enforced and self.label == state.next_label
        return self.trials.outcome_for(state) if is_due and self._needs_migration() else Trial.NONE

    def members(self) -> Members:
        """Return the progress of this member, and of those that have told it since its start."""
        members = {self._reports.node_id: self.progress}
        for name, report in self._reports.others.copy().items():
            if "switch" in report:
                label, state, *details = report["switch"][: len(SwitchProgress._fields)]
                progress = SwitchProgress(label, SwitchState(*state), *details)
                levels = self.levels.with_own_names(progress.levels)
                members[name] = progress._replace(levels=levels)
        return members

    def answering(self) -> Members:
        """Return the ``members`` that answer the leader, as far as this member knows."""
        members = self.members()
        leader = self._parts.engine.status().leader
        names = {self._reports.node_id, leader, *self._leaders_answering(members)}
        return {name: progress for name, progress in members.items() if name in names}

    def _leaders_answering(self, members: Members) -> Collection[str]:
        leader = self._parts.engine.status().leader or ""
        if leader == self._reports.node_id:
            return self._parts.engine.transfer_control.answering_members()
        return members[leader].answering if leader in members else ()

    @property
    def has_unsaved_levels(self) -> bool:
        """Whether the member has applied a migration of the open switch, and must save it."""
        if not (self.state.value.awaits_finish and self.is_current) or self._is_blocked:
            return False
        return self.levels.current() != self._saved_levels[0]

    def note_levels(self, levels: Levels, index: int) -> None:
        """Tell the others that the state on disk has the levels that it had at ``index``."""
        self._saved_levels = levels, index
        self._update()

    def note_saved(self, begun: SwitchState, error: str = "") -> None:
        """Take the outcome of the attempt to save the state of a Begin."""
        if begun == self.state.value:
            self._saved_begin = 0 if error else begun.step_index
            self._save_error = error
            self._update()

    def note_time(self) -> None:
        """Date a switch that was open in a snapshot, once the member has that snapshot's time."""
        applier = self._parts.applier
        if self.state.value.is_open and not (self._opened_ms or applier.is_restoring):
            self._opened_ms = applier.applied.clock_ms
            self._update()

    def open_s(self) -> float:
        """Return for how long the group's commands have waited; 0 without a switch."""
        members = self.members()
        state = rules.latest_state(members)
        now_ms = self._parts.clock.now_ms()
        times_ms = [each.opened_ms or now_ms for each in members.values() if each.state == state]
        return max(0, now_ms - min(times_ms)) / 1000

    def voters(self) -> list[str]:
        """Return the names of the voters."""
        return [member.id for member in self._parts.engine.status().members if not member.learner]

    def problem(self) -> Problem:
        """Return why a member that is not settled takes no commands."""
        name = self._reports.node_id
        is_running = self._parts.state.is_running and not self.is_founding
        leads = is_running and self._parts.engine.status().leader == name
        voters = self.voters() if is_running else []
        problem = self.stall or self.explain()
        if problem is None and not self.is_founding:
            members = self.members()
            view = messages.Standpoint(
                name,
                voters,
                self._leaders_answering(members) if is_running else (),
                leads=leads,
                has_auto_switch=self.has_auto_switch,
                has_failed=self.trials.has_failed,
                lacks_finish=leads and self._is_blocked and self._log_lacks_finish(),
            )
            problem = messages.problem(members, view)
        text = "this member waits for a majority of the voters, and for the label of its group"
        return problem or Problem(Code.SWITCH_OPEN, text)

    def _log_lacks_finish(self) -> bool:
        """Return whether the member has received its whole log, and no Finish waits in it."""
        applier = self._parts.applier
        if not self.way_back().path:
            return False
        if applier.delivered_index < self._parts.engine.status().log_index:
            return False
        steps = formats.steps_in(applier.unapplied())
        return not any(step.action is rules.Action.FINISH for _, step in steps)

    @property
    def is_founding(self) -> bool:
        """Whether the member has applied nothing of its group, which may still take its label."""
        applied = self._parts.applier.applied
        is_new = not applied.index or applied.term < self._parts.engine.forced_term
        return is_new and not self._is_blocked

    def trial_failure(self) -> Problem:
        """Return the problem of a member whose trial has failed."""
        return messages.trial_failed(self.trials.cause, self.members(), self.answering())

    def problems(self) -> Iterable[Problem]:
        is_paused = self._is_blocked and self._parts.applier.paused.is_set()  # that has the problem
        if self.is_settled or self.is_founding:
            return
        if self.trial is Trial.FAILED:
            yield self.trial_failure()
        elif self.trial is Trial.OMITTED and self.trials.cause:
            yield messages.trial_omitted(self.trials.cause)
        if not is_paused:
            yield self.problem()

    # -- calls ---------------------------------------------------------------------------------

    def header(self) -> bytes:
        """Return the header for the commands that are proposed now.

        Before the activation, a member with a label is not current and proposes no commands.
        """
        return self._header if self._header and SWITCHES.applies_in(self._time.release) else b""

    @property
    def can_read(self) -> bool:
        """Whether the member's program may answer queries from its state."""
        if self.is_settled:
            return True
        state = self.state.value
        if self._is_blocked or self.label not in (state.label, state.next_label):
            return False
        return (self.is_current and not state.is_migrating) or not self._needs_migration()

    async def wait_readable(self, timeout_s: float) -> None:
        """Wait for the migrations of a current member. Other members let the caller move on."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._parts.state.is_running and self.is_current and not self.can_read:
                    await self.wait_changed()

    def check_readable(self) -> None:
        """Raise ``ReadFailed`` unless the member ``can_read``."""
        if not self.can_read:
            raise ReadFailed(self.problem().text)

    def check_can_catch_up(self) -> None:
        """Raise ``ReadFailed`` if the member needs another program, so that the caller moves on."""
        if self._is_blocked and self._parts.state.is_running:
            problem = self.problem()
            if problem.code is not Code.SWITCH_OPEN:
                raise ReadFailed(problem.text)

    def check_savable(self) -> None:
        """Raise ``StateUnavailable`` unless the member may save or send its state."""
        if not self.is_current:
            raise StateUnavailable(f"this member saves no state: {self.problem().text}")
        is_undecided = bool(self.promises.undecided(self.state.value))
        if is_undecided or self.promises.drops(self._parts.applier.applied.index):
            raise StateUnavailable("this member saves no state while a switch may drop commands")

    def _certain_to_run(self) -> Sequence[Committed]:
        """Return the commands that wait to be applied, or none if a switch may drop some.

        The holder of a lock counts a renewal once that is reported as committed.
        """
        waiting = self._parts.applier.unapplied()
        has_step = any(formats.has_step(run.commands) for run in waiting)
        return waiting if self.is_settled and not has_step else ()

    # -- entries -------------------------------------------------------------------------------

    def may_block(self, entries: Sequence[Entry]) -> bool:
        """Return False if the member can certainly pass all entries."""
        if not self.is_settled or self.promises.undecided(self.state.value):
            return True
        return formats.has_step(map(_command_of, entries))

    def passable(self, entries: Sequence[Entry]) -> int:
        """Return how many of the next entries the member can pass; 0 blocks the member."""
        if not (self.is_enforced and self.may_block(entries)):
            return len(entries)
        if not self._has_machines:
            return 0
        passage = self._lookahead.passage(self.label, self.state.value, entries)
        obstacle = None if passage.entry_count else passage
        if obstacle != self._obstacle:
            self._obstacle = obstacle
            self._update()
        return passage.entry_count

    def can_continue(self) -> bool:
        """Return whether a blocked member can now pass its next entry."""
        run = self._parts.applier.scheduler.next_run()
        if run is None or not self._is_blocked_with_state or self.progress.has_other_levels:
            return False
        entry = Entry(run.term, run.index, 0, run.commands[0])
        return self._lookahead.passage(self.label, self.state.value, [entry]).entry_count > 0

    def needs_take(self, entries: Sequence[Entry]) -> bool:
        """Return False if no entry has the header of a label or an activation, and all run."""
        state = self.state.value
        if state.label or state.is_open or self.promises.dropped:
            return True
        return any(map(bytes.startswith, map(_command_of, entries), _HEADER_KINDS))

    def take(self, entries: Sequence[Entry]) -> list[Entry]:
        """Return the first entries that the machines apply, without the header of the label.

        If there are none, the first entry goes to ``apply``.
        """
        state = self.state.value
        header = formats.command_header(state.label)
        commands = map(_command_of, entries)
        may_drop = state.is_open or any(entries[0].index < it.stop for it in self.promises.dropped)
        if header and not may_drop and all(map(bytes.startswith, commands, repeat(header))):
            size = len(header)
            return [
                _new(Entry, (term, index, clock_ms, command[size:]))
                for term, index, clock_ms, command in entries
            ]
        taken = []
        for entry in entries:
            content = formats.read_entry(entry.command)
            if isinstance(content, SwitchStep) or self.promises.drops_entry(entry.index, content):
                break
            if state.drops(content.kind, has_label=content.has_label(state.label)):
                break
            taken.append(entry._replace(command=content.command))
        return taken

    def apply(self, entry: Entry) -> Any:
        """Apply a step, or drop a command without a record of its call."""
        step = formats.read_entry(entry.command)
        if not isinstance(step, SwitchStep) or self.promises.drops(entry.index):
            if self.is_enforced:
                self._parts.proposals.void(entry.index, SwitchUnderWay(DROPPED))
            return refusal_result(DROPPED)
        state = self.state.value.after(step, entry.index)
        if state != self.state.value:
            self._check_replayed(step, entry.index)
            if 0 < step.drops_after < entry.index - 1 and not self.promises.drops(entry.index - 1):
                raise DataDamaged("this member has applied commands that a switch has dropped.")
            log.info("switch", step=step.action.value, label=step.label, index=entry.index)
            if state.is_migrating and not self.state.value.is_migrating:
                # The member has run nothing since it has loaded its state.
                self._saved_levels = self.levels.current(), entry.index
            self.state.value = state
            if step.action in (rules.Action.MIGRATE, rules.Action.ADOPT):
                self.migrate_index = entry.index
            self._opened_ms = (self._opened_ms or entry.clock_ms) if state.is_open else 0
            self._save_error = ""
            self._update()
        return None

    def _check_replayed(self, step: SwitchStep, index: int) -> None:
        """End a replay whose migration has failed, unlike the group's. It may have skipped one."""
        if not (self.is_enforced or self.levels.allow(step, index)) and self._has_failed():
            raise StorageError(messages.failed_in_replay(index))

    # -- snapshots -----------------------------------------------------------------------------

    def new_state(self) -> SwitchSection:
        return SwitchSection()

    def replace_state(self, state: SwitchSection) -> None:
        self._continue_with(state.value, has_machines=True)

    def skip_snapshot(self, state: SwitchState) -> None:
        """Block the member, because the log continues after a snapshot that was not loaded."""
        self._continue_with(state, has_machines=False)

    def _continue_with(self, state: SwitchState, *, has_machines: bool) -> None:
        self.state.value = state
        self.loaded = state
        self.migrate_index = 0
        self._opened_ms = 0
        self._has_machines = has_machines
        self._obstacle = None if has_machines else Passage(0, state.label)
        self._saved_levels = self.levels.current() if state.is_migrating else (), 0
        self._saved_begin = 0
        self._save_error = ""
        self._update()
