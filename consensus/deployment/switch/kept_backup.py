"""Keeps the backup that a member writes during a switch, until commands resume.

The member writes it before the *trial* (the dry run of the migrations), while commands are paused.
If a migration later fails, the status offers this backup as a way back without loss. That is true
only until the next command runs, so the backup must be deleted when the switch ends.

A note on disk names the last *step* (log entry of the switch) up to which the member has seen
commands stay paused. If the member loads a snapshot from after a later step, commands may have run
in between, so the backup is deleted then too.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Final, NamedTuple

from consensus.deployment.switch import messages
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.reports import SwitchReports
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.runtime.logs import get_logger
from consensus.services.failures.notes import read_applying
from consensus.services.service import Service
from consensus.storage.json_file import JsonFile

log = get_logger("consensus.member.switch.kept_backup")

FILE_NAME: Final = "before-switch.backup"
NOTE: Final = JsonFile("before-switch.json")


class BackupNote(NamedTuple):
    """Describes the kept backup.

    Args:
        label: the label of the program whose state it has.
        step_index: the switch has been open from the backup to this step.
        needs_restore: after Migrate, a switch back to ``label`` could lose stored values.
        migrate_index: the index of the last Migrate, or 0. Snapshots do not store it.
    """

    label: str
    step_index: int
    needs_restore: bool
    migrate_index: int = 0


class KeptBackup(Service):
    """The backup in a member's data ``directory``. The thread pool ``files`` deletes it."""

    def __init__(
        self, directory: Path | None, gate: ProgramGate, reports: SwitchReports, files: ThreadPool
    ) -> None:
        self._directory = directory
        self._gate = gate
        self._reports = reports
        self._files = files
        self.path = Path(directory or "", FILE_NAME).absolute()
        self.note: BackupNote | None = None
        """None if the member keeps no backup."""

    def open(self) -> None:
        note = NOTE.read(self._directory, lambda fields: BackupNote(**fields))
        if note is not None and self.path.exists():
            self._announce(note)
            self._name_way_back(note)
        self._gate.listeners.append(self._follow)

    def _name_way_back(self, note: BackupNote) -> None:
        """Log how to restore the backup, if the last process died during a migration.

        This happens at startup, because the migration may crash again before anyone sees the
        status.
        """
        applying = read_applying(self._directory)
        if applying and 0 < note.migrate_index < applying[-1]:
            log.warning(messages.migration_ends_members(note.label, str(self.path)))

    def start(self) -> None:
        if self._directory is not None and self.note is None and self.path.exists():
            self._remove()  # a crash has come between the two files

    def keep(self, note: BackupNote) -> None:
        """Note that ``path`` has a complete backup."""
        try:
            # This rare write blocks, so that it precedes each snapshot of the step.
            NOTE.write(self._directory, note._asdict())
        except OSError as error:
            log.warning(f"cannot write {NOTE.name}", error=repr(error))
        self._announce(note)

    def migrate_index(self) -> int:
        """Return the index of the last Migrate step, even after a restart; 0 if it is unknown."""
        return self._gate.migrate_index or (self.note.migrate_index if self.note else 0)

    def _follow(self) -> None:
        note = self.note
        state = self._gate.state.value
        if note is None or state.step_index <= note.step_index:
            return
        if not state.is_open or self._gate.loaded.step_index > note.step_index:
            self._remove()
            return
        # What a further program does to the data is not recorded.
        needs_restore = note.needs_restore or (
            state.is_migrating and state.next_label not in (None, note.label)
        )
        self.keep(BackupNote(note.label, state.step_index, needs_restore, self.migrate_index()))

    def _remove(self) -> None:
        with contextlib.suppress(OSError):  # the next start finds that the note is out of date
            self.path.with_name(NOTE.name).unlink()
        self._files.submit(self.path.unlink)
        self._announce(None)

    def _announce(self, note: BackupNote | None) -> None:
        self.note = note
        if note is None:
            self._reports.note_backup()
        else:
            self._reports.note_backup(str(self.path), note.label, needs_restore=note.needs_restore)
