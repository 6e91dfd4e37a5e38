"""Decides which log entries one member may apply, and whether it accepts calls.

A member runs commands only while its program's *label* (build ID) equals the group's. It is then
*current*. The group's label changes in a *switch*, whose log entries are called *steps*: Begin
pauses commands, Migrate changes the label, and Finish resumes commands. To *pass* an entry is to
apply or drop it. A member that may do neither is *blocked*. One that is current, not blocked and
not in a switch is *settled*.

The gate sees each entry twice. ``passable`` looks ahead, so that the member pauses between two
commands, before an entry of another program. ``take`` and ``apply`` then handle the entries as they
are applied. ``rules`` has the decisions, ``reports`` tells the other members the result, and
``advisor`` explains it to operators.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from itertools import repeat
from operator import attrgetter
from typing import Any, Final

from consensus.deployment.switch import entries as formats
from consensus.deployment.switch import messages, rules
from consensus.deployment.switch.entries import SwitchSection
from consensus.deployment.switch.layouts import layout_digest
from consensus.deployment.switch.levels import MachineLevels
from consensus.deployment.switch.lookahead import Lookahead, MayReplay, Passage
from consensus.deployment.switch.promises import Promises
from consensus.deployment.switch.rules import (
    SwitchState,
    SwitchStep,
    Trial,
)
from consensus.deployment.switch.trials import LastTrial
from consensus.deployment.versions.activation import HEADER_KIND
from consensus.errors import DataDamaged, ReadFailed, StateUnavailable, StorageError, SwitchUnderWay
from consensus.machines.labels import default_label_of, has_auto_switch, label_of, release_name_of
from consensus.machines.outcomes.results import refusal_result
from consensus.machines.router import Router
from consensus.node.parts import NodeParts
from consensus.problems import Code, Problem
from consensus.runtime.logs import get_logger
from consensus.services.service import Service
from consensus.storage.directory import stored_identity
from consensus.storage.program_record import ProgramRecord
from consensus.types import Entry

log = get_logger("consensus.member.switch.gate")

DROPPED: Final = "the command was not applied, because the group switches its program"

_new: Final = tuple.__new__
_command_of: Final = attrgetter("command")
_HEADER_KINDS: Final = repeat((HEADER_KIND, formats.COMMAND_KIND, formats.MIGRATION_KIND))


class ProgramGate(Service):
    """The label of one member's program, and the state of the switch that the member has applied.

    Args:
        parts: the node.
        router: has the machines, which declare the label.
        needs_migration: returns whether a script or a migration of the program is pending.
        has_failed: returns whether such a migration has failed.
        problem: returns why the member is not settled, for the errors of rejected calls.
        may_replay: returns whether an entry of another label would have its original effect.

    | the member | ``is_current`` | ``is_settled`` | ``can_read`` | ``is_blocked`` |
    |---|---|---|---|---|
    | has the group's label, and no switch is open | yes | yes | yes | no |
    | has the old label after Begin | yes | no | yes | no |
    | has the next label after Begin | no | no | without migrations | no |
    | has passed Migrate | yes | no | after the migrations | no |
    | has a label that the group does not name | no | no | no | no |
    | has met an entry or a snapshot of another program | either | no | no | yes |
    | has met a step of a leader with other migrations | either | no | no | yes |

    Only ``_update`` assigns ``is_current`` and ``is_settled``. It follows each change of ``state``,
    ``obstacle`` and ``_has_machines``. A member without machines is always blocked.
    """

    section = formats.SWITCH
    state: SwitchSection

    def __init__(
        self,
        parts: NodeParts,
        router: Router,
        *,
        needs_migration: Callable[[], bool],
        has_failed: Callable[[], bool],
        problem: Callable[[], Problem],
        may_replay: MayReplay,
    ) -> None:
        self._parts = parts
        self._router = router
        self._needs_migration = needs_migration
        self._has_failed = has_failed
        self.problem: Final = problem
        self._may_replay = may_replay
        self.has_replayed = False
        """Whether the member has repeated commands of another label since it loaded its state."""
        self.levels = MachineLevels(router)
        self.state = self.new_state()
        self.loaded = SwitchState()
        """The switch state in the snapshot that was loaded last."""
        self.migrate_index = 0
        """The index of the last Migrate or Adopt since that snapshot, or 0."""
        self.trials = LastTrial(self._update)
        self.promises = Promises(parts.applier.unapplied)
        self.label = ""
        """The program's label if it is enforced. Only ``_set_label`` assigns it."""
        self.default_label = ""
        """The program's label if it declares none. ``label`` is then this or "" (``adoption``)."""
        self._uses_default = False
        """Like ``default_label``, but true in a replay too."""
        self.is_newcomer = False
        """Whether the member has never been current, in this run or an earlier one."""
        self._header = b""
        """The header that marks a logged command with this member's label."""
        self.has_auto_switch = False
        """Whether restarts deploy the program. The gate itself does not depend on it."""
        self._would_auto_switch = False
        """Whether ``has_auto_switch`` holds once the member has a label."""
        self.release_name = ""
        """The program's distribution and version, if it is installed and has a label."""
        self.is_enforced = False
        """Whether labels apply. Plain machines, non-native engines and replays ignore them."""
        self.is_current = True
        """Whether the member has loaded its machines, and their state has its program's label."""
        self.is_settled = True
        """Whether the member is current and no switch is open, so that it takes commands."""
        self.listeners: list[Callable[[], None]] = []
        """Called when the member's progress has changed."""
        self.step_listeners: list[Callable[[SwitchState, Entry], None]] = []
        """Called before ``listeners``, with the previous state and the step that has changed it."""
        self.load_listeners: list[Callable[[], None]] = []
        """Called before ``listeners`` when a snapshot has replaced the state."""
        self._changed = asyncio.Event()
        """Set and replaced at each change, so it is never set when a wait begins."""
        self._lookahead = Lookahead(
            self.promises, self.trials, self.levels, self.stored_layout, self._allow_replay
        )
        self.obstacle: Passage | None = None
        """Why the member cannot pass its next entry; None unless it is blocked."""
        self._has_machines = True
        """False after a snapshot of another program, whose machines were not loaded."""

    def open(self) -> None:
        adapters, directory = self._router.adapters.values(), self._parts.engine.data_directory
        label = label_of(adapters)
        record = ProgramRecord.read(directory)
        is_fix = label in record.computed_labels and record.had_auto_switch
        self._would_auto_switch = has_auto_switch(adapters, is_fix=is_fix)
        self.is_enforced = self._parts.engine.capabilities.state_transfer
        self.is_newcomer = record.last_label is None
        self._uses_default = bool(default_label := default_label_of(adapters))
        if self.is_enforced:
            self.default_label = default_label
            self.release_name = release_name_of(adapters) if label else ""
            self._set_label("" if self.default_label and self._lacks_label(record) else label)
        self.promises.load(directory)
        self.trials.load(directory)
        self._update()

    def _lacks_label(self, record: ProgramRecord) -> bool:
        """Return whether a member whose program has the default label begins without it."""
        last_state = next(filter(None, reversed(record.switches.values())), None)
        if last_state and last_state[1] == self.default_label:  # an operator switches to it
            return False
        if record.last_label is not None:
            return record.last_label == formats.digest_of("").hex()
        directory = self._parts.engine.data_directory
        has_old_data = directory and not record.switches and stored_identity(directory)
        # A bare node takes no part in rollouts, so its group gets no label that it would need.
        return bool(has_old_data) or not self.trials.are_expected

    def _set_label(self, label: str) -> None:
        self.label = label
        self._header = formats.command_header(label)
        self.has_auto_switch = bool(label) and self._would_auto_switch

    def use_label(self, label: str) -> None:
        """Change between the default label and the empty one."""
        self._set_label(label)
        self._update()

    def takes_label(self, label: str) -> bool:
        """Take the default label if the next step or snapshot has it; return whether it is new."""
        is_new = not self.label and bool(label) and label == self.default_label
        if is_new:
            self._set_label(label)
        return is_new

    def close(self) -> None:
        self.wake()

    def _update(self) -> None:
        state = self.state.value
        for adapter in self._router.with_methods.values():
            adapter.time.has_default_label = self._uses_default and bool(state.label)
        if self.is_enforced:
            self.is_current = self._has_machines and rules.may_save(self.label, state)
            self.is_newcomer &= not self.is_current
            self.is_settled = self.is_current and not (state.is_open or self.is_blocked)
        self.notify()

    def notify(self) -> None:
        """Call the listeners, and end all calls of ``wait_changed``."""
        for listener in self.listeners.copy():
            listener()
        self.wake()

    def wake(self) -> None:
        """End all calls of ``wait_changed``."""
        self._changed.set()
        self._changed = asyncio.Event()

    @property
    def is_switching(self) -> bool:
        """Whether a switch is under way, or the member is blocked because it missed one."""
        return self.state.value.is_open or self.is_blocked

    async def wait_changed(self, timeout_s: float | None = None) -> None:
        """Return when the progress changes or the member stops, or after ``timeout_s``."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._changed.wait()

    @property
    def is_blocked(self) -> bool:
        """Whether the member cannot pass its next entry."""
        return self.obstacle is not None

    @property
    def is_blocked_with_state(self) -> bool:
        """Whether it is blocked, and has loaded the machines of its last snapshot."""
        return self.is_blocked and self._has_machines

    def stored_layout(self) -> str:
        """Return a hash of the attribute and field names of the program that wrote the snapshot."""
        return layout_digest(self._router.restored_program)

    @property
    def trial(self) -> Trial:
        """The status of this member's dry run of the migrations, for the switch that has begun."""
        state = self.state.value
        if self.is_blocked:
            return Trial.FAILED if self.trials.outcome_for(state) is Trial.FAILED else Trial.NONE
        if rules.fails_trial(self.label, state, is_rejected=bool(self.trials.rejection)):
            return Trial.FAILED
        is_due = self.trials.are_expected and self.is_enforced and self.label == state.next_label
        return self.trials.outcome_for(state) if is_due and self._needs_migration() else Trial.NONE

    @property
    def is_founding(self) -> bool:
        """Whether the member has applied nothing of its group, which may be new or restored.

        Such a group takes the label of its first leader, so a different label is no problem yet.
        """
        applied = self._parts.applier.applied
        is_new = not applied.index or applied.term < self._parts.engine.forced_term
        return is_new and not self.is_blocked

    # -- calls ---------------------------------------------------------------------------------

    def header(self) -> bytes:
        """Return the label header for new commands."""
        return self._header

    @property
    def can_read(self) -> bool:
        """Whether the member's program may answer queries from its state."""
        if self.is_settled:
            return True
        state = self.state.value
        if self.is_blocked or self.label not in (state.label, state.next_label):
            return False
        return (self.is_current and not state.is_migrating) or not self._needs_migration()

    async def wait_readable(self, timeout_s: float) -> None:
        """Wait until a current member has run its migrations, or until ``timeout_s``.

        Other members return immediately, so that the caller can try another member.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._parts.state.is_running and self.is_current and not self.can_read:
                    await self.wait_changed()

    def check_readable(self) -> None:
        if not self.can_read:
            raise ReadFailed(self.problem().text)

    def check_can_catch_up(self) -> None:
        """Raise ``ReadFailed`` if the member needs another program; callers then try elsewhere."""
        if self.is_blocked and self._parts.state.is_running:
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

    def may_skip_unapplied(self) -> bool:
        """Return whether a switch may drop some of the committed but unapplied commands.

        A lock's holder, for example, may be told that its renewal is committed before it is
        applied, and then keeps using the lock. But a switch can drop even a committed command, if
        no member has applied it. So the result is true unless this member is settled and no step
        is waiting.
        """
        waiting = self._parts.applier.unapplied()
        has_step = any(formats.has_step(run.commands) for run in waiting)
        return has_step or not self.is_settled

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
        if not passage.entry_count and self.takes_label(passage.needed_label):
            passage = self._lookahead.passage(self.label, self.state.value, entries)
        obstacle = None if passage.entry_count else passage
        if obstacle != self.obstacle:
            self.obstacle = obstacle
            self._update()
        return passage.entry_count

    def _allow_replay(self, index: int, digest: bytes, command: bytes | None) -> bool:
        is_allowed = self._may_replay(index, digest, command)
        self.has_replayed |= is_allowed
        return is_allowed

    def block_behind_log(self) -> None:
        """Block a member that cannot receive its next entry, until it or a snapshot arrives."""
        self.obstacle = Passage(0, self.state.value.label)
        self._update()

    def can_continue(self) -> bool:
        """Return whether a blocked member can now pass its next entry."""
        run = self._parts.applier.scheduler.next_run()
        has_other_levels = self.obstacle is not None and self.obstacle.has_other_levels
        if run is None or not self.is_blocked_with_state or has_other_levels:
            return False
        entry = Entry(run.term, run.index, 0, run.commands[0])
        return self._lookahead.passage(self.label, self.state.value, [entry]).entry_count > 0

    def needs_take(self, entries: Sequence[Entry]) -> bool:
        """Return False if the machines can apply the entries as they are, without ``take``."""
        state = self.state.value
        if state.label or state.is_open or self.promises.dropped:
            return True
        return any(map(bytes.startswith, map(_command_of, entries), _HEADER_KINDS))

    def take(self, entries: Sequence[Entry]) -> list[Entry]:
        """Return the leading entries that the machines should apply, without their label headers.

        It stops before a step or a dropped command. If that is the first entry, the result is
        empty, and the caller must give that entry to ``apply``.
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
        """Apply a step, or drop a command. That leaves no deduplication record, so a retry runs."""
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
            previous, self.state.value = self.state.value, state
            if step.action in (rules.Action.MIGRATE, rules.Action.ADOPT):
                self.migrate_index = entry.index
            for listener in self.step_listeners:
                listener(previous, entry)
            self._update()
        return None

    def _check_replayed(self, step: SwitchStep, index: int) -> None:
        """Raise ``StorageError`` if a migration failed in an offline replay, but not in the group.

        Say a tool replays the log, and the migration to version 2 fails. A later ``step``, at
        ``index``, records the leader's version. If that is 2, the replay has gone wrong. If it is
        1, the group did not migrate either, and the replay continues.
        """
        if not (self.is_enforced or self.levels.allow(step, index)) and self._has_failed():
            raise StorageError(messages.failed_in_replay(index))

    # -- snapshots -----------------------------------------------------------------------------

    def new_state(self) -> SwitchSection:
        return SwitchSection()

    def replace_state(self, state: SwitchSection) -> None:
        self._continue_with(state.value, has_machines=True)

    def skip_snapshot(self, state: SwitchState) -> None:
        """Block the member after it has stored another program's snapshot without loading it."""
        self._continue_with(state, has_machines=False)

    def _continue_with(self, state: SwitchState, *, has_machines: bool) -> None:
        self.state.value = state
        self.loaded = state
        self.migrate_index = 0
        self.has_replayed = False
        if self.default_label and has_machines and state.label:
            self._set_label(self.default_label)
        self.takes_label(state.next_label or "")
        self._has_machines = has_machines
        self.obstacle = None if has_machines else Passage(0, state.label)
        for listener in self.load_listeners:
            listener()
        self._update()
