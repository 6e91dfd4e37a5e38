"""What needs an operator's attention: each problem has a stable code, a severity and a text.

``Code`` is the catalogue. A code never changes its meaning, because alerts and programs test for
it; a text may change with each release.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Self

__all__ = ["Code", "Problem", "Severity"]

_WARNING_PREFIX: Final = "warning: "


class Severity(enum.StrEnum):
    """Whether a problem makes the health check fail."""

    WARNING = "warning"
    """Only a strict health check fails."""
    ERROR = "error"
    """Every health check fails."""


_WARNING, _ERROR = Severity


class Code(enum.StrEnum):
    """The kinds of problems. Each has a usual ``severity`` and a ``remedy``."""

    severity: Severity
    remedy: str

    def __new__(cls, value: str, severity: Severity = _ERROR, remedy: str = "") -> Self:
        code = str.__new__(cls, value)
        code._value_, code.severity, code.remedy = value, severity, remedy
        return code

    # -- the group and its members
    NO_LEADER = (
        "no-leader",
        _ERROR,
        "Start a majority of the voters, and check their network. If their data are lost, see "
        '"Recover from a lost majority" in the manual.',
    )
    NOT_READY = "not-ready", _ERROR, "Wait, or resolve the other problems of the member."
    MEMBER_UNREACHABLE = "member-unreachable", _WARNING, "Start the member, or replace it."
    MEMBER_REFUSED = (
        "member-refused",
        _WARNING,
        "Correct the cause that the text names, and restart the member.",
    )
    MEMBER_REPLACED = (
        "member-replaced",
        _WARNING,
        "Check that the member's volume is mounted. The warning ends after a day.",
    )
    OTHER_GROUP = (
        "other-group",
        _ERROR,
        "Correct a wrong address. Otherwise stop the members of one group, empty their "
        "directories, which loses their writes, and let them join the other.",
    )
    MEMBER_HALTED = "member-halted", _ERROR, "Remove the cause, and start the member again."
    REDUNDANCY_LOST = (
        "redundancy-lost",
        _WARNING,
        "Repair or replace the voters that are missing before you stop another one.",
    )
    NOT_JOINED = "not-joined", _ERROR, "Start or remove the members that are down, and wait."
    ADDRESSES_NOT_STORED = "addresses-not-stored", _ERROR, "Start a majority of the voters."
    ADDRESS_UNUSED = (
        "address-unused",
        _ERROR,
        "Start that member at its new address, or correct the arguments.",
    )
    STATE_DISCARDED = "state-discarded", _ERROR, "Start a member whose state is intact, and wait."
    TASK_FAILING = "task-failing", _ERROR, "Read the task's error in the member's log."

    # -- secrets and certificates
    SECRET_CHANGING = (
        "secret-changing",
        _WARNING,
        "Give each member the new secret as its own, and accept the former. Once all clients use "
        "the new secret too, restart each member with only that one.",
    )
    CERTIFICATE_EXPIRING = "certificate-expiring", _WARNING, "Renew the file. No restart is needed."
    CERTIFICATE_EXPIRED = "certificate-expired", _ERROR, "Renew the file. No restart is needed."
    CERTIFICATE_UNUSABLE = (
        "certificate-unusable",
        _WARNING,
        "Correct the file. No restart is needed.",
    )

    # -- paused members
    VOTE_PENDING = (
        "vote-pending",
        _ERROR,
        "Start the members that have not voted. If they are lost, run `raftyard skip`.",
    )
    VOTE_UNDECIDABLE = (
        "vote-undecidable",
        _ERROR,
        "Remove the cause of the error and restart the member, or run `raftyard skip`.",
    )
    STATE_NEEDED = "state-needed", _ERROR, "Start a voter that has applied the command."
    SKIPPED_COMMAND_APPLIED = (
        "skipped-command-applied",
        _ERROR,
        "Start the member that has skipped the command.",
    )
    SKIP_PENDING = "skip-pending", _ERROR, "Skip the command on each voter that it has stopped."
    PAUSED_ON_REQUEST = "paused-on-request", _ERROR, "Start the member without pause_at."

    # -- states that differ
    STATE_DIFFERS = (
        "state-differs",
        _ERROR,
        "Back up each member, correct the command, and rebuild the members that are wrong.",
    )
    STATE_CHANGED_OUTSIDE = (
        "state-changed-outside",
        _ERROR,
        "Make the change in a command, and rebuild the member.",
    )
    REPLAY_DIFFERS = (
        "replay-differs",
        _ERROR,
        "Use the former program, or correct the command. If commands have run since, rebuild.",
    )
    RULE_BROKEN = "rule-broken", _ERROR, "Correct the method that the checking mode has found."

    # -- programs that differ
    CODE_DIFFERS = (
        "code-differs",
        _WARNING,
        "Finish the upgrade. Deploy another effect with a new label and a switch.",
    )
    REPLAYED_WITH_NEW_CODE = (
        "replayed-with-new-code",
        _ERROR,
        "If the command's effect is the same, restart the member. Otherwise use the former code.",
    )
    ENVIRONMENT_DIFFERS = (
        "environment-differs",
        _ERROR,
        "Give all members the same libraries and settings.",
    )
    SWITCH_OPEN = ("switch-open", _WARNING, "Wait for the end of the switch, or follow the text.")
    LABEL_DIFFERS = ("label-differs", _ERROR, "Follow the remedy in the text.")
    RELEASE_WAITS = "release-waits", _WARNING, "Start each member with this release, or remove it."
    VERSION_WAITS = "version-waits", _WARNING, "Start each member with this program, or remove it."

    # -- stored data
    PROGRAM_CHANGED = "program-changed", _WARNING, "Follow the remedy at the end of the text."
    ATTRIBUTES_RENAMED = (
        "attributes-renamed",
        _WARNING,
        "If an attribute was renamed, declare it in __renamed_fields__, and rebuild the member.",
    )
    SLOTS_MISSING = "slots-missing", _ERROR, "If the attributes are not new, restore their data."
    TYPE_NOT_RESTORED = "type-not-restored", _ERROR, "Convert the value in load_state."
    STATE_UNSTORABLE = (
        "state-unstorable",
        _ERROR,
        "Remove the value with a command, or register its type.",
    )
    ATTRIBUTE_NOT_STORED = (
        "attribute-not-stored",
        _ERROR,
        "Keep the value in the machine's state, and restart the members.",
    )

    # -- migrations
    MIGRATION_FAILED = ("migration-failed", _ERROR, "Follow the remedy in the text.")
    MIGRATION_EDITED = "migration-edited", _ERROR, "Undo the edit, and append a new migration."
    MIGRATION_UNKNOWN = "migration-unknown", _ERROR, "Upgrade this member's program."

    # -- clocks and timers
    CLOCK_DIFFERS = "clock-differs", _WARNING, "Check the time synchronization of the host."
    GROUP_TIME_AHEAD = (
        "group-time-ahead",
        _WARNING,
        "If the clocks are wrong, set them. Otherwise run `raftyard correct-time`.",
    )
    TIMER_FAILING = (
        "timer-failing",
        _WARNING,
        "Correct the command or its data, and set the timer again. A member's log has the error.",
    )
    TIMERS_DIFFER = (
        "timers-differ",
        _WARNING,
        "Finish the upgrade, and let a command cancel or set these timers again.",
    )
    TIME_ZONE_UNKNOWN = "time-zone-unknown", _WARNING, "Install tzdata, and restart the member."

    # -- consumers, queries and backups
    CONSUMER_STUCK = (
        "consumer-stuck",
        _WARNING,
        "Start the consumer, or read its log. `raftyard consumer` can skip an event or remove it.",
    )
    CONSUMER_BEHIND = "consumer-behind", _WARNING, "Run the consumer, or remove it."
    CONSUMER_MISSED_EVENTS = (
        "consumer-missed-events",
        _WARNING,
        "Repair the effects of the missed events, then subscribe with skip_missed=True.",
    )
    QUERY_STUCK = "query-stuck", _ERROR, "Wait or restart the member. Then shorten the query."
    BACKUP_FAILED = "backup-failed", _WARNING, "Check the directory of the backups and its disk."
    BACKUP_MISPLACED = "backup-misplaced", _WARNING, "Mount the volume, and give its absolute path."
    BACKUP_OVERDUE = (
        "backup-overdue",
        _WARNING,
        "Check the member that saves backups and its log. Run `raftyard backup save` meanwhile.",
    )

    OTHER = "other", _ERROR, "Follow the text, which is from a machine or from another release."


COMMANDS_WAIT_CODES = (Code.SWITCH_OPEN, Code.LABEL_DIFFERS)
"""A member with one of these problems has its state, but applies no commands."""


class Problem(str):
    """Something that needs attention. As a string it is its text, after "warning: " for a warning.

    Args:
        code: its kind.
        text: what has happened. It quotes no stored values and no arguments.
        subjects: the names of what it concerns, such as members or an attribute.
        severity: by default that of the code.
    """

    code: Code
    text: str
    subjects: tuple[str, ...]
    severity: Severity

    def __new__(
        cls, code: Code, text: str, subjects: Iterable[str] = (), severity: Severity | None = None
    ) -> Self:
        severity = severity or code.severity
        problem = super().__new__(cls, _WARNING_PREFIX + text if severity is _WARNING else text)
        problem.code, problem.text, problem.severity = code, text, severity
        problem.subjects = tuple(subjects)
        return problem

    def __getnewargs__(self) -> tuple[Any, ...]:
        return self.code, self.text, self.subjects, self.severity

    @classmethod
    def of(cls, text: str) -> Problem:
        """Return a problem unchanged, or read a plain text, as of release 0.3.0 or of a machine."""
        if isinstance(text, Problem):
            return text
        severity = _WARNING if text.startswith(_WARNING_PREFIX) else _ERROR
        return cls(Code.OTHER, text.removeprefix(_WARNING_PREFIX), severity=severity)

    @property
    def is_warning(self) -> bool:
        """Whether only a strict health check fails."""
        return self.severity is _WARNING

    @property
    def remedy(self) -> str:
        """What to do about problems with this code."""
        return self.code.remedy

    def as_warning(self) -> Problem:
        """Return this problem with the severity of a warning."""
        return Problem(self.code, self.text, self.subjects, _WARNING)

    def to_json(self) -> dict[str, Any]:
        """Return the code, the severity, the text, the subjects and the remedy as JSON values."""
        return {
            "code": self.code.value,
            "severity": self.severity.value,
            "text": self.text,
            "subjects": list(self.subjects),
            "remedy": self.remedy,
        }

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Problem:
        """Read the result of ``to_json``. A code of a later release becomes ``OTHER``."""
        code = next((each for each in Code if each == fields["code"]), Code.OTHER)
        return cls(code, fields["text"], fields["subjects"], Severity(fields["severity"]))


def problem_fields(problems: Sequence[str]) -> dict[str, Any]:
    """Return the fields in which a status or a health check has its problems as JSON."""
    details = [Problem.of(problem).to_json() for problem in problems]
    return {"problems": [*map(str, problems)], "problem_details": details}


def problems_in(answer: Mapping[str, Any]) -> tuple[Problem, ...]:
    """Read the result of ``problem_fields``. A member before release 0.5 sends only the texts."""
    if "problem_details" in answer:
        return tuple(map(Problem.from_json, answer["problem_details"]))
    return tuple(map(Problem.of, answer.get("problems", ())))
