"""The kinds of findings of the compatibility check. Only this module gives them a severity."""

from __future__ import annotations

import enum


class FindingSeverity(enum.IntEnum):
    """What a finding stops."""

    NOTE = enum.auto()
    """It is only printed. ``check_release`` does not return it, and ``--strict`` ignores it."""
    WARNING = enum.auto()
    """It stops nothing."""
    BLOCKER = enum.auto()
    """It stops a rollout, and ``raftyard switch`` requires ``--force``. A check warns of it."""
    ERROR = enum.auto()
    """The release cannot start or cannot serve. It stops every deployment."""


_NOTE, _WARNING, _BLOCKER, _ERROR = FindingSeverity


@enum.unique
class FindingKind(enum.Enum):
    """A kind of finding: its severity under a new label and under the same label, and a summary."""

    def __init__(
        self, under_new_label: FindingSeverity, under_same_label: FindingSeverity, summary: str
    ) -> None:
        self._severities = {True: under_new_label, False: under_same_label}
        self.summary = summary

    @property
    def code(self) -> str:
        """What ``Finding.code`` calls this kind. Installers test it, so never rename a kind."""
        return self.name.lower().replace("_", "-")

    def severity(self, *, changes_label: bool) -> FindingSeverity:
        return self._severities[changes_label]

    # -- The program and the stored values
    UNUSABLE_DATA = _ERROR, _ERROR, "the program cannot use the stored data"
    UNSTORABLE_STATE = _ERROR, _ERROR, "the initial state cannot be stored"
    DUPLICATE_ROWS = _ERROR, _ERROR, "stored rows violate a new unique constraint"
    EARLY_CONSTRAINT = _ERROR, _ERROR, "the group cannot enforce a unique constraint yet"
    OLD_TYPE = _BLOCKER, _BLOCKER, "stored values would keep another type than the program expects"
    CHANGED_DATA = _WARNING, _WARNING, "a change may affect stored values"
    CONTRADICTING_KEYS = _WARNING, _WARNING, "stored keys contradict their annotation"
    UNUSABLE_INDEX = _WARNING, _WARNING, "no lookup can use an index"
    BROKEN_CLIENTS = _WARNING, _WARNING, "clients of the previous release may fail"
    INTENDED_EFFECT = _NOTE, _NOTE, "the program drops or converts stored values"

    # -- The rules for commands
    NEW_BROKEN_RULE = _ERROR, _ERROR, "the program would bring a mistake into the group"
    BROKEN_RULE = _WARNING, _WARNING, "a command or query breaks a rule"

    # -- The label
    UNHASHED_MACHINES = _ERROR, _WARNING, "the label does not depend on the machines' code"
    CHANGED_CODE = _NOTE, _BLOCKER, "the program needs a switch, and for that a new label"
    OUTSIDE_LABEL = _WARNING, _WARNING, "the label does not cover all code"

    # -- Migrations and SQL scripts. Without a switch, a failed migration stops no commands.
    FAILED_TRIAL = _ERROR, _WARNING, "the program cannot migrate a copy of the data"
    UNSTABLE_TRIAL = _BLOCKER, _BLOCKER, "the migrations give another result when they run again"
    WRONG_ROW_TYPE = _BLOCKER, _BLOCKER, "migrated rows would not have their declared type"
    NOT_CHECKED = _BLOCKER, _BLOCKER, "the migrations have not run"
    OTHER_SCRIPTS = _BLOCKER, _BLOCKER, "the program's SQL scripts do not match the database"
    COMPATIBLE_SCRIPTS = _WARNING, _WARNING, "the SQL scripts differ, but the program can run"
    UNUSED_MIGRATION = _WARNING, _WARNING, "a migration never runs"
    TRIAL_PROBLEM = _WARNING, _WARNING, "the members would report a problem"
    LONG_PAUSE = _NOTE, _NOTE, "commands wait while a general migration runs"
    SHORT_PAUSE = _NOTE, _NOTE, "a rollout converts the rows before commands wait"

    # -- Commands that only the previous release can apply again
    UNSAVED_ALONE = _ERROR, _NOTE, "the only member has not saved its last commands"
    UNSAVED_WITH_PEERS = _WARNING, _NOTE, "the member has not saved its last commands"
    UNSAVED_RUNNING = _NOTE, _NOTE, "the running member has not saved its last commands yet"

    NOT_APPLICABLE = _NOTE, _NOTE, "a check does not apply to this source of data"
