"""What a member knows about its trials. ``hosting.program.trial`` runs them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from consensus.group.program.switch.rules import SwitchState, TableDigests, Trial
from consensus.storage.json_file import JsonFile

NOTE: Final = JsonFile("trial.json")
"""Exists while a trial runs, and after a trial has ended the process."""


class LastTrial:
    """The outcome of a member's last trial. ``on_change`` is called after each outcome."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self.are_expected = False
        """Whether the member's host tries migrations. Without that, no trial delays Migrate."""
        self._begun = SwitchState()
        """The Begin of the last trial, whose outcome counts for no other Begin."""
        self._outcome = Trial.NONE
        self._tables: dict[SwitchState, Sequence[TableDigests]] = {}
        self.cause = ""
        """Why the last trial has failed or was omitted; empty otherwise."""
        self.rejection = ""
        """Why the member's check or preparation has failed; see ``rules.fails_trial``."""
        self.avoids_migrations = False
        """Whether the member takes the migrated state of another member, because its last trial
        has failed. The migration could end its process, also at each later start."""

    def load(self, directory: Path | None) -> None:
        """Note whether the member's last run has ended in a trial."""
        self.avoids_migrations = directory is not None and (directory / NOTE.name).exists()

    def expect(self, rejection: str) -> None:
        """Wait for ``note`` after each Begin. The host calls this before the node starts.

        ``rejection`` has the findings of the startup check that stop a rollout, or is empty.
        """
        self.are_expected = True
        self.rejection = rejection

    def reject(self, cause: str) -> None:
        """Take the outcome of the preparation; "" if it has passed."""
        self.rejection = cause
        self._on_change()

    def note(self, begun: SwitchState, outcome: Trial, cause: str) -> None:
        """Take the outcome of the trial for a Begin."""
        self._begun = begun
        self._outcome = outcome
        self.cause = cause
        if outcome is not Trial.OMITTED:
            self.avoids_migrations = outcome is Trial.FAILED
        self._on_change()

    def note_tables(self, begun: SwitchState, tables: Sequence[TableDigests]) -> None:
        """Take the results of a trial's row migrations. Call it before ``note``."""
        self._tables = {begun: tuple(tables)}

    def tables_for(self, begun: SwitchState) -> Sequence[TableDigests]:
        """Return the results of the row migrations for a Begin."""
        return self._tables.get(begun, ())

    def outcome_for(self, begun: SwitchState) -> Trial:
        """Return the trial for a Begin. It counts as running until it has an outcome."""
        return self._outcome if begun == self._begun else Trial.RUNNING

    @property
    def has_failed(self) -> bool:
        """Whether the last trial has failed, also after its switch."""
        return self._outcome is Trial.FAILED

    @property
    def omission(self) -> str:
        """Why the last trial could not begin, also after its switch; or ""."""
        return self.cause if self._outcome is Trial.OMITTED else ""
