"""What a member knows about its trials. ``hosting.deployment.trial`` runs them.

A *trial* is a dry run of a new program's migrations on a copy of the data. It runs after Begin, the
log entry that pauses commands, so that a bad release fails before the irreversible Migrate. In a
rollout, an earlier trial and the compatibility check also form the member's *preparation*.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from consensus.deployment.switch.rules import SwitchState, TableDigests, Trial
from consensus.storage.json_file import JsonFile

NOTE: Final = JsonFile("trial.json")
"""Exists while a trial runs. If it exists at startup, the last process died during a trial."""


class LastTrial:
    """The outcome of a member's last trial. ``on_change`` is called after each outcome."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self.are_expected = False
        """Whether this process runs trials at all. If not, Migrate does not wait for one."""
        self._begun = SwitchState()
        """The Begin of the last trial, whose outcome counts for no other Begin."""
        self._outcome = Trial.NONE
        self._tables: dict[SwitchState, Sequence[TableDigests]] = {}
        self.cause = ""
        """Why the last trial has failed or was omitted; empty otherwise."""
        self.rejection = ""
        """Why the member's check or preparation has failed; see ``rules.fails_trial``."""
        self.avoids_migrations = False
        """Whether the member waits for another member's migrated state instead of migrating.

        It does so after a failed trial, because the migration could crash it at every startup.
        """

    def load(self, directory: Path | None) -> None:
        """Find out from the data directory whether the last process died during a trial."""
        self.avoids_migrations = directory is not None and (directory / NOTE.name).exists()

    def expect(self, rejection: str) -> None:
        """Announce that this process runs a trial after each Begin. Call it before the node starts.

        ``rejection`` has the findings of the startup check that stop a rollout, or is empty.
        """
        self.are_expected = True
        self.rejection = rejection

    def reject(self, cause: str) -> None:
        """Record why the preparation has failed; "" if it has passed."""
        self.rejection = cause
        self._on_change()

    def note(self, begun: SwitchState, outcome: Trial, cause: str) -> None:
        """Record the outcome of the trial for the switch whose state after Begin is ``begun``."""
        self._begun = begun
        self._outcome = outcome
        self.cause = cause
        if outcome is not Trial.OMITTED:
            self.avoids_migrations = outcome is Trial.FAILED
        self._on_change()

    def note_tables(self, begun: SwitchState, tables: Sequence[TableDigests]) -> None:
        """Record the table digests from a trial's row migrations. Call it before ``note``."""
        self._tables = {begun: tuple(tables)}

    def tables_for(self, begun: SwitchState) -> Sequence[TableDigests]:
        """Return the results of the row migrations for a Begin."""
        return self._tables.get(begun, ())

    def outcome_for(self, begun: SwitchState) -> Trial:
        """Return the trial for a Begin. It counts as running until it has an outcome."""
        return self._outcome if begun == self._begun else Trial.RUNNING

    @property
    def has_failed(self) -> bool:
        """Whether the last trial has failed, even if its switch has ended since."""
        return self._outcome is Trial.FAILED

    @property
    def omission(self) -> str:
        """Why the last trial could not begin, even if its switch has ended since; or ""."""
        return self.cause if self._outcome is Trial.OMITTED else ""
