"""Reads what a member would load and apply from its data directory, and changes nothing."""

from __future__ import annotations

import contextlib
import json
from functools import cache, cached_property
from pathlib import Path
from typing import Any

import attrs

from consensus.backup.history import StoredState, engine_of, read_history
from consensus.backup.programs import dropped_indexes
from consensus.deployment.compatibility import StoredData, UnsavedCommands
from consensus.deployment.switch.entries import LabelledCommand, read_entry
from consensus.deployment.switch.rules import Kind
from consensus.member.durable import read_checkpoint
from consensus.member.former_checkpoint import former_checkpoint
from consensus.services.checks.fixes import FixRecord
from consensus.services.failures.notes import Notes
from consensus.services.failures.votes import Outcome
from consensus.services.reports import table as reports
from consensus.storage.directory import stored_identity
from consensus.storage.program_record import all_programs


class StoredDirectory:
    """A data directory, as a program with this label, with or without machines on disk, sees it.

    Attributes:
        state: the newest saved state, if there is one.
        has_checkpoint: that state is a checkpoint, which does not include the machines on disk.
    """

    def __init__(self, path: Path, label: str, *, is_durable: bool) -> None:
        self.path = path
        self._label = label
        self._history = read_history(path, with_compacted=False)
        self._notes = Notes.read(path)
        self._has_labels = engine_of(path) == "native"
        states = list(self._history.snapshots)
        checkpoint = read_checkpoint(path) if is_durable else former_checkpoint(path, label)
        if checkpoint is not None:
            states.append(StoredState(checkpoint.position, checkpoint.chunks.__iter__))
        self.state = max(states, key=lambda state: state.position.index, default=None)
        self.has_checkpoint = is_durable and checkpoint is not None and self.state is states[-1]
        self._index = self.state.position.index if self.state else 0

    def data(self, pause_at: int = 0) -> StoredData:
        """Return the newest state, and the commands that a member would apply to it."""
        history, state, first = self._history, self.state, self._index + 1
        skipped = {k for k, each in history.verdicts().items() if each.outcome is Outcome.SKIPPED}
        skipped |= {index for index, note in self._notes.by_index.items() if note.skips}
        end = pause_at if pause_at >= first else history.last_index + 1
        entries = [e for e in history.entries if first <= e.index < end and e.index not in skipped]
        if state is None and history.base_index:  # the member takes the state of the others
            entries = []
        stored = StoredData(
            index=self._index,
            entries=entries,
            is_paused=pause_at >= first,
            all_programs=all_programs(self.path),
            directory=self.path,
            first_replayed=self._first_replayed,
            has_labels=self._has_labels,
            **self._last_run(),
        )
        if state is None:
            return stored
        if state.unverified_chunks is None:
            return attrs.evolve(stored, snapshot=state.chunks())
        return attrs.evolve(stored, snapshot=state.unverified_chunks(), verify=cache(state.chunks))

    def unsaved(self) -> UnsavedCommands:
        """Return where the unsaved commands of other labels begin."""
        commands = self._unsaved_commands.items() if self._has_labels else ()
        others = (index for index, command in commands if not command.has_label(self._label))
        return UnsavedCommands(
            first_index=next(others, 0),
            is_running=self._history.is_in_use(),
            has_peers=len(self._history.members) > 1,
        )

    def _first_replayed(self) -> int:
        last_run = reports.FILE.read(self.path, dict) or {}
        fix = FixRecord()
        fix.load(self.path, last_run.get("needed_fix", {}))
        # After a replay with changed code, the remedy is a replay with the "original" program.
        if fix.is_expected or last_run.get("original") or self._history.is_in_use():
            return 0
        return min(self._unsaved_commands, default=0)

    def can_be_copied(self) -> bool:
        """Return whether the files have the member's latest state, and do not change."""
        return not (self._history.is_in_use() or self._unsaved_commands)

    @cached_property
    def _unsaved_commands(self) -> dict[int, LabelledCommand]:
        """The commands after the saved state that the member may have applied, by their indexes.

        A clean shutdown can leave further commands in the log, which a switch drops.
        """
        history, applied_max = self._history, self._notes.applied_max
        last = history.last_index if applied_max is None else applied_max
        contents = {
            entry.index: read_entry(entry.command)
            for entry in history.entries
            if self._index < entry.index <= last
        }
        dropped = dropped_indexes(history) if contents else set()
        return {
            index: content
            for index, content in contents.items()
            if isinstance(content, LabelledCommand)
            and content.kind is not Kind.FRAMEWORK
            and index not in dropped
        }

    def _last_run(self) -> dict[str, Any]:
        identity = stored_identity(self.path)
        with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
            members = json.loads((self.path / reports.FILE.name).read_bytes())["reports"]
            own = members.pop(identity and identity.member)
            return {
                "last_program": own["program"],
                "last_label": own.get("label", ""),
                "last_skipped": own.get("skipped", ()),
                "peer_programs": [report["program"] for report in members.values()],
            }
        return {}
