"""The parts of a group report: what is known about one member, consumer or timer."""

from __future__ import annotations

from typing import Final

import attrs

from consensus.problems import Problem
from consensus.types import MachineVersion

KEY_CHARACTERS_MAX: Final = 200
BACKUP_GRACE_S: Final = 10.0


@attrs.frozen
class Histogram:
    """A histogram of the durations measured since a member started.

    Args:
        bounds_s: the inclusive upper bound of each bucket.
        counts: the number of observations in each bucket (not cumulative), followed by the number
            above the last bound.
        sum_s: the total duration.
    """

    bounds_s: tuple[float, ...] = ()
    counts: tuple[int, ...] = (0,)
    sum_s: float = 0.0


@attrs.frozen
class CommandCounts:
    """Statistics for the calls of one command that a member has applied since it started.

    Args:
        machine, command: the names of the machine and of the command.
        calls: the number of calls, including those that failed.
        failures: the number of calls that raised an exception.
        errors: the number of failures other than ``Refused``.
        seconds: the total duration of the calls.
    """

    machine: str
    command: str
    calls: int
    failures: int
    errors: int
    seconds: float


@attrs.frozen
class SlowCall:
    """A method with at least one call that took more than 0.5 s since the member started.

    Args:
        machine, method: the names of the machine and of the method.
        kind: "command" or "query".
        count: the number of calls that have taken more than 0.5 s.
    """

    machine: str
    kind: str
    method: str
    count: int


@attrs.frozen
class BackupReport:
    """The scheduled backups of one member.

    Args:
        directory, interval_s: where and how often the member saves a backup.
        path: the path of the newest backup. It is "" before the first backup.
        age_s: the age of the newest backup. It is None before the first backup.
        failures: the number of attempts that have failed since the member started.
        uploaded_ms: when an upload last succeeded, in milliseconds since the epoch. It is 0 if the
            member knows of none, and None if the member does not upload.
    """

    directory: str
    interval_s: float
    path: str
    age_s: float | None
    failures: int
    uploaded_ms: int | None = None

    @property
    def grace_s(self) -> float:
        """How many seconds late a backup can be before it counts as overdue."""
        return self.interval_s / 2 + BACKUP_GRACE_S


@attrs.frozen
class ConsumerReport:
    """A named consumer of events.

    Args:
        machine, name: the names of the machine and of the consumer.
        position: the position of the last event that the consumer has handled.
        lag: the number of events after that position.
        missed: the number of events that were dropped before the consumer had handled them.
        owner: the process that runs the consumer. It is None if no process does.
        stalled_s: how long the member has seen the consumer stay at this position while events were
            waiting.
        next_position: the position of the first waiting event; moving the consumer there skips that
            event. It is None if there is none.
    """

    machine: str
    name: str
    position: int
    lag: int
    missed: int
    owner: str | None
    stalled_s: float
    next_position: int | None = None


@attrs.frozen
class PendingTimer:
    """A timer that is waiting for its next run.

    Args:
        machine, command: the names of the machine and of the command that the timer calls.
        key: the timer's key as a string, truncated to 200 characters. For a timer without a key,
            this is either "" or a name that starts with ``#``.
        due_ms: when the timer runs next, in the group's time, in milliseconds since the epoch.
        every_s: the period of the timer. It is 0 for a timer that runs once.
    """

    machine: str
    command: str
    key: str
    due_ms: int
    every_s: float


@attrs.frozen
class FailingTimer:
    """A timer whose last run has raised an exception other than ``Refused``.

    Args:
        machine, command, key: as in ``PendingTimer``.
        error: the class of the exception.
        failures: the number of consecutive runs that have failed.
        failed_ms: when the timer last ran, in the group's time, in milliseconds since the epoch.
        has_ended: true if the timer is gone, for example because a failure vote ended it. Otherwise
            a periodic timer keeps running, and a one-time timer is kept for a retry.
        arguments: the arguments of the command as a JSON object, shortened to 2,000 characters.
        every_s: as in ``PendingTimer``.
        needs_operator: true if a switch does not retry this kept timer, because its command has
            ``atomic=False``.
    """

    machine: str
    command: str
    key: str
    error: str
    failures: int
    failed_ms: int
    has_ended: bool
    arguments: str = ""
    every_s: float = 0
    needs_operator: bool = False

    @property
    def outlook(self) -> str:
        """What happens to the timer next, as a phrase."""
        if self.has_ended:
            return "does not run again"
        if self.every_s:
            return "keeps running"
        return "waits for an operator" if self.needs_operator else "waits for a switch or a retry"


@attrs.frozen
class MemberDetails:
    """The status that a member has reported about itself.

    Args:
        age_s: the time since these details were last known to be current. A running member checks
            them about once a second.
        uptime_s: how long the member had been running when it reported. The rate of a counter is
            the change of the counter divided by the change of ``uptime_s``.
        role, term, commit_index, applied_index, halted, paused_index, versions, problems: as in
            ``NodeStatus``.
        paused_s: for how long the member has been paused.
        has_state: whether the member has the group's state. It is false while the member joins or
            is rebuilt.
        leader_priority: the ``leader_priority`` with which the member was started.
        backup: the member's scheduled backups. It is None if the member has no schedule.
        running_query, running_query_s: a slow query that is still running, and its duration so far.
        slow_calls, commands: the counts of slow calls and of applied commands, for each method.
        failing_timers: the timers whose last run has failed.
        call_seconds, query_seconds: the durations of the commands and queries that the member has
            received.
        label: the label of the member's program.
        log_sync_seconds: how long it took to sync the member's log to disk.
        trial: the status of the member's trial (migration dry run) for the switch in progress:
            "running", "passed", "failed" or "omitted". It is "" if the member is not taking part.
        kept_backup: the path of the backup that the member saved before the switch in progress, or
            "".
        trial_omission: why the member could not run the trial, or "". The value is kept after the
            switch, until the member restarts.
        preparation: the member's progress in a rollout: "running", "prepared", "failed" or
            "aborted". It is "" unless the member has ``auto_switch`` and a new label, in which case
            the member does not apply commands.
        preparation_s: how long ``preparation`` has been set since the member last started.
    """

    role: str
    term: int
    commit_index: int
    applied_index: int
    age_s: float = 0.0
    uptime_s: float = 0.0
    halted: str = ""
    paused_index: int = 0
    paused_s: float = 0.0
    versions: dict[str, MachineVersion] = attrs.field(factory=dict, hash=False)
    problems: tuple[Problem, ...] = ()
    has_state: bool = True
    leader_priority: int = 0
    backup: BackupReport | None = None
    running_query: str = ""
    running_query_s: float = 0.0
    slow_calls: tuple[SlowCall, ...] = ()
    commands: tuple[CommandCounts, ...] = ()
    failing_timers: tuple[FailingTimer, ...] = ()
    call_seconds: Histogram = Histogram()
    query_seconds: Histogram = Histogram()
    log_sync_seconds: Histogram = Histogram()
    label: str = ""
    trial: str = ""
    kept_backup: str = ""
    trial_omission: str = ""
    preparation: str = ""
    preparation_s: float = 0.0


@attrs.frozen
class MemberView:
    """A member as seen by the leader or, failing that, by the member that made the report.

    Args:
        name, address: its name, and where the other members reach it.
        role: "leader", "follower", "learner", "candidate" or "pre_candidate".
        release: the release of Raftyard that the member runs. It is "" if that is not known.
        reachable: whether the member answers its peers. It is None if that is not known.
        available: whether it is reachable, has its state, keeps up with the leader's log, and has
            not stopped applying commands.
        last_contact_s: the time since the member's last message. It is None if there was none.
        lag: the number of committed commands that the member has not applied, or None if unknown.
            If the member has reported no details, this is the number of entries missing from its
            log.
        details: the status that the member has reported. It is None if the member has reported
            nothing.
        refusal: why a connection was rejected, if the member is running but unreachable for that
            reason; otherwise "".
        problem: why a running member is behind or unreachable, if the member does not report the
            cause itself; otherwise None.
        halt_notice: why the member has halted, in fixed words, if it could still tell its peers and
            has not connected since; otherwise "".
    """

    name: str
    address: str
    role: str
    release: str = ""
    reachable: bool | None = None
    available: bool = False
    last_contact_s: float | None = None
    lag: int | None = None
    details: MemberDetails | None = None
    refusal: str = ""
    problem: Problem | None = None
    halt_notice: str = ""


def shortened_key(key: str, limit: int = KEY_CHARACTERS_MAX) -> str:
    """Return a timer's key as reports have it. Members exchange reports once a second."""
    return key if len(key) <= limit else f"{key[:limit]}..."
