"""Puts a member's ``SwitchProgress`` into its report, and reads that of the others.

Members exchange reports through the leader, outside the log, so a report can be out of date. The
leader derives each *step* (log entry) of a switch from them. ``SwitchProgress`` explains the
fields. *Levels* say how far the machines have been migrated, and a member is *answering* if it has
recently responded to the leader.
"""

from __future__ import annotations

from collections.abc import Collection

from consensus.deployment.switch import rules
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.lookahead import Passage
from consensus.deployment.switch.rules import Levels, Members, SwitchProgress, SwitchState
from consensus.node.parts import NodeParts
from consensus.services.reports.table import ReportTable
from consensus.types import Entry


class SwitchReports:
    """The keys ``label`` and ``switch`` of the reports in ``table``.

    Each field of ``own`` is derived from the gate, or is set by one ``note_`` method. Create this
    object before the gate's other listeners, so that they find the report already updated.
    """

    def __init__(self, parts: NodeParts, gate: ProgramGate, table: ReportTable) -> None:
        self._parts = parts
        self._engine = parts.engine
        self._gate = gate
        self._table = table
        self._noted = SwitchProgress(can_receive=True, tried_index=0)
        """The fields that are not derived from the gate."""
        self._saved_begin = 0
        """The index of the last Begin whose state this process has saved, or 0."""
        self._save_error = ""
        """Why saving the state of the open Begin has failed. Each step clears it."""
        gate.listeners.append(self._publish)
        gate.step_listeners.append(self._follow_step)
        gate.load_listeners.append(self._follow_snapshot)

    # -- this member ---------------------------------------------------------------------------

    @property
    def own(self) -> SwitchProgress:
        """What this member tells the others."""
        gate = self._gate
        state = gate.state.value
        obstacle = gate.obstacle or Passage(0)
        progress = self._noted._replace(
            label=gate.label,
            default_label=gate.default_label if gate.trials.are_expected and not gate.label else "",
            state=state,
            is_blocked=gate.is_blocked,
            needed_label=obstacle.needed_label,
            has_other_levels=obstacle.has_other_levels,
            state_index=self._parts.applier.applied.index if gate.is_blocked_with_state else 0,
        )
        if state.next_label is None:
            return progress
        return progress._replace(
            # A member that is not current has run no command since it loaded its state.
            is_saved=self._saved_begin == state.step_index or not gate.is_current,
            error=self._save_error,
            trial=gate.trial,
            tables=gate.trials.tables_for(state),
            has_loaded_begin=gate.label == state.next_label and gate.loaded.next_label is not None,
        )

    @property
    def has_unsaved_levels(self) -> bool:
        """Whether the member has applied a migration of the open switch, and must save it."""
        gate = self._gate
        if not (gate.state.value.awaits_finish and gate.is_current) or gate.is_blocked:
            return False
        return gate.levels.current() != self._noted.levels

    def note_source(self, *, needs_log: bool) -> None:
        """Publish whether a snapshot would lose data, and who answers this member if it leads."""
        answering = sorted(self._engine.transfer_control.answering_members())
        self._note(self._noted._replace(needs_log=needs_log, answering=answering))

    def note_handover(self, handover_bytes: int) -> None:
        """Publish how many bytes of the leader's state the member has received and read."""
        self._note(self._noted._replace(handover_bytes=handover_bytes))

    def note_backup(self, path: str = "", label: str = "", *, needs_restore: bool = False) -> None:
        """Publish the backup that the member keeps from before the switch; by default, none."""
        self._note(
            self._noted._replace(backup_path=path, backup_label=label, needs_restore=needs_restore)
        )

    def note_promise(self, applied_max: int | None, promise: int | None) -> bool:
        """Publish the last command that may have been applied here, and the promise to stop there.

        Returns whether either has changed.
        """
        return self._note(self._noted._replace(applied_max=applied_max, promise=promise))

    def note_tried(self, index: int) -> bool:
        """Publish that the reported levels reflect every migration attempt up to ``index``.

        Returns whether that changes the report.
        """
        return self._note(self._noted._replace(tried_index=index))

    def note_levels(self, levels: Levels, index: int) -> None:
        """Publish the levels that the member had at ``index``, and has now saved to disk."""
        self._noted = self._noted._replace(levels=levels, levels_index=index)
        self._gate.notify()

    def note_saved(self, begun: SwitchState, error: str = "") -> None:
        """Publish whether the member saved its state after the Begin step, or else the error."""
        if begun == self._gate.state.value:
            self._saved_begin = 0 if error else begun.step_index
            self._save_error = error
            self._gate.notify()

    def note_time(self) -> None:
        """Set the start time of a switch that was already open in the loaded snapshot.

        The snapshot does not record it, so the time of the last applied entry is used.
        """
        applier = self._parts.applier
        if self._gate.state.value.is_open and not (self._noted.opened_ms or applier.is_restoring):
            self._noted = self._noted._replace(opened_ms=applier.applied.clock_ms)
            self._gate.notify()

    def _follow_step(self, previous: SwitchState, entry: Entry) -> None:
        state = self._gate.state.value
        noted = self._noted
        if state.is_migrating and not previous.is_migrating:
            # The member has run nothing since it loaded its state, so these levels are on disk.
            noted = noted._replace(levels=self._gate.levels.current(), levels_index=entry.index)
        opened_ms = (noted.opened_ms or entry.clock_ms) if state.is_open else 0
        self._noted = noted._replace(opened_ms=opened_ms)
        self._save_error = ""

    def _follow_snapshot(self) -> None:
        levels = self._gate.levels.current() if self._gate.state.value.is_migrating else ()
        self._noted = self._noted._replace(opened_ms=0, levels=levels, levels_index=0)
        self._saved_begin = 0
        self._save_error = ""

    def _note(self, noted: SwitchProgress) -> bool:
        """Put ``noted`` into this member's report, and return whether the progress has changed.

        This does not run the callbacks that are registered for changes in this member's part of the
        switch, because one of them may be the caller.
        """
        if has_changed := noted != self._noted:
            self._noted = noted
            self._publish()
        return has_changed

    def _publish(self) -> None:
        own = self.own
        self._table.own["label"] = own.label
        self._table.own["switch"] = [own.label, own.state.fields(), *own[2:]]
        self._table.own["version"] += 1

    # -- the group -----------------------------------------------------------------------------

    def members(self) -> Members:
        """Return the last progress of each member that has reported, even if it is down now."""
        members = {self._table.node_id: self.own}
        for name, report in self._table.others.copy().items():
            if "switch" in report:
                label, state, *details = report["switch"][: len(SwitchProgress._fields)]
                progress = SwitchProgress(label, SwitchState(*state), *details)
                levels = self._gate.levels.with_own_names(progress.levels)
                members[name] = progress._replace(levels=levels)
        return members

    def answering(self) -> Members:
        """Return the ``members`` that answer the leader, as far as this member knows."""
        members = self.members()
        names = {self._table.node_id, self._engine.status().leader, *self.heard_by_leader(members)}
        return {name: progress for name, progress in members.items() if name in names}

    def reporting(self, age_max_s: float) -> set[str]:
        """Return this leader, and the answering members that have reported within ``age_max_s``.

        A restarted member answers heartbeats before it sends its first report. Until then,
        ``answering`` has the label of its previous run.
        """
        table = self._table
        recent = [it for it in self.answering() if table.told_label(it, age_max_s) is not None]
        return {table.node_id, *recent}

    def heard_by_leader(self, members: Members) -> Collection[str]:
        """Return the members that answer the leader; nothing if the leader has not listed them."""
        leader = self._engine.status().leader or ""
        if leader == self._table.node_id:
            return self._engine.transfer_control.answering_members()
        return members[leader].answering if leader in members else ()

    def voters(self) -> list[str]:
        return [member.id for member in self._engine.status().members if not member.learner]

    def latest_state(self) -> SwitchState:
        return rules.latest_state(self.members())

    def earlier_labels(self) -> set[str]:
        """Return the labels that the group has moved on from, as far as its members remember."""
        reports = [self._table.own, *self._table.others.copy().values()]
        labels = {label for report in reports for label in report.get("group_labels", ())}
        return labels - {self.latest_state().label}

    def open_s(self) -> float:
        """Return for how long the group's commands have waited; 0 without a switch."""
        members = self.members()
        state = rules.latest_state(members)
        now_ms = self._parts.clock.now_ms()
        times_ms = [each.opened_ms or now_ms for each in members.values() if each.state == state]
        return max(0, now_ms - min(times_ms)) / 1000
