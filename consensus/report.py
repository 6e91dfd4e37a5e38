"""The report of a group, which feeds ``raftyard status``, the health check, metrics and console.

Members and clients of different releases exchange these records as JSON. A reader ignores the
fields that it does not know, so a new field needs a default.
"""

from __future__ import annotations

import functools
import math
import types
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any, Final, TypeVar, get_args, get_origin, get_type_hints

import attrs

from consensus.problems import Code, Problem
from consensus.types import MachineVersion

__all__ = [
    "BackupReport",
    "CommandCounts",
    "ConsumerReport",
    "FailingTimer",
    "GroupReport",
    "Histogram",
    "MemberDetails",
    "MemberView",
    "PendingTimer",
    "SlowCall",
]

T = TypeVar("T")

STUCK_CONSUMER_S: Final = 30.0
"""A consumer that has events and handles none for this time is a problem."""
KEY_CHARACTERS_MAX: Final = 200
BACKUP_GRACE_S: Final = 10.0

_SCALARS: Final = frozenset({int, float, str, bool, type(None)})


@attrs.frozen
class Histogram:
    """Durations since the start of a member.

    Args:
        bounds_s: the inclusive upper bound of each bucket.
        counts: the events in each bucket, not cumulative, and then those above the last bound.
        sum_s: the total duration.
    """

    bounds_s: tuple[float, ...] = ()
    counts: tuple[int, ...] = (0,)
    sum_s: float = 0.0


@attrs.frozen
class CommandCounts:
    """The calls of one command that a member has applied since its start.

    Args:
        machine, command: their names.
        calls: all of them.
        failures: the calls that raised an exception.
        errors: the failures other than ``Refused``.
        seconds: the total duration.
    """

    machine: str
    command: str
    calls: int
    failures: int
    errors: int
    seconds: float


@attrs.frozen
class SlowCall:
    """A method that has taken more than 0.5 s since the start of a member.

    Args:
        machine, method: their names.
        kind: "command" or "query".
        count: how often it has.
    """

    machine: str
    kind: str
    method: str
    count: int


@attrs.frozen
class BackupReport:
    """The scheduled backups of one member.

    Args:
        directory, interval_s: the schedule.
        path: the newest backup; "" before the first.
        age_s: its age; None before the first.
        failures: the attempts that have failed since the member's start.
    """

    directory: str
    interval_s: float
    path: str
    age_s: float | None
    failures: int

    @property
    def grace_s(self) -> float:
        """A backup that is late by this time is overdue."""
        return self.interval_s / 2 + BACKUP_GRACE_S


@attrs.frozen
class ConsumerReport:
    """A named consumer of events.

    Args:
        machine, name: identify it.
        position: of the last event that it has handled.
        lag: the events after that position.
        missed: the events that were dropped before it had handled them.
        owner: the process that runs it; None if no process does.
        stalled_s: for how long the member has seen it with a lag at this position.
    """

    machine: str
    name: str
    position: int
    lag: int
    missed: int
    owner: str | None
    stalled_s: float


@attrs.frozen
class PendingTimer:
    """A call that waits for its time.

    Args:
        machine, command: what it calls.
        key: the text of its key, shortened to 200 characters. A timer without a key has a name that
            begins with ``#``, or "".
        due_ms: the group's time of its next run, in milliseconds since the epoch.
        every_s: its period; 0 for a single run.
    """

    machine: str
    command: str
    key: str
    due_ms: int
    every_s: float


@attrs.frozen
class FailingTimer:
    """A timer whose last run has failed, not with ``Refused``.

    Args:
        machine, command, key: as in ``PendingTimer``.
        error: the class of the exception.
        failures: the consecutive runs that have failed.
        failed_ms: the group's time of the last run, in milliseconds since the epoch.
        has_ended: whether it will not run again, because it was single or a vote has ended it.
    """

    machine: str
    command: str
    key: str
    error: str
    failures: int
    failed_ms: int
    has_ended: bool


@attrs.frozen
class MemberDetails:
    """What a member has said about itself.

    Args:
        age_s: how long ago it has; about a second at most while it runs.
        uptime_s: its time since the start then. Divide by its change to get a counter's rate.
        role, term, commit_index, applied_index, halted, paused_index, versions, problems: as in
            ``NodeStatus``.
        paused_s: for how long it has been paused.
        has_state: false while it joins or is rebuilt.
        leader_priority: its argument of that name.
        backup: None without scheduled backups.
        running_query, running_query_s: a slow query that has not ended, and its duration so far.
        slow_calls, commands: by method.
        failing_timers: the failures that it has seen since its start.
        call_seconds, query_seconds: the commands and queries that it has received.
        label: the label of its program.
        log_sync_seconds: the syncs of its log.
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


@attrs.frozen
class MemberView:
    """One member as the leader sees it, or else as the reporting member does.

    Args:
        name, address: its name, and where the other members reach it.
        role: "leader", "follower", "learner", "candidate" or "pre_candidate".
        release: of Raftyard; "" if it is not known.
        reachable: whether it answers its peers; None if that is not known.
        available: whether it is reachable, has its state, and has not stopped applying commands.
        last_contact_s: the time since its last message; None if there was none.
        lag: the committed commands that it has not applied; None if that is not known. For a member
            of release 0.3.0, the entries that its log lacks.
        details: None if it has said nothing, as a member of release 0.3.0 does.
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


@attrs.frozen
class GroupReport:
    """The members, consumers, timers and problems of a group.

    Args:
        reporter: the member that was asked. Consumers and timers are those of its state.
        leader, term: as the reporter knows them; ``leader`` is None without a leader.
        members: in the order of their names.
        from_leader: whether ``members`` is the leader's view. If not, there is no leader, or the
            leader runs release 0.3.0, and the reporter tells what it knows itself.
        time_ms: the group's time, in milliseconds since the epoch.
        active_release: the release of Raftyard that the group has activated; "" if it is not known.
        consumers: of all machines.
        timers_pending: the number of pending timers of each machine that has had timers.
        next_timers: the first few of them; ``list_timers`` returns more.
        label: the label of the group's program.
        next_label: the label to which an open switch leads; None if no switch is open.
        switch_index: the index at which ``label`` or ``next_label`` was last set.
    """

    reporter: str
    leader: str | None
    term: int
    members: tuple[MemberView, ...]
    from_leader: bool = False
    time_ms: int = 0
    active_release: str = ""
    consumers: tuple[ConsumerReport, ...] = ()
    timers_pending: dict[str, int] = attrs.field(factory=dict, hash=False)
    next_timers: tuple[PendingTimer, ...] = ()
    label: str = ""
    next_label: str | None = None
    switch_index: int = 0

    @property
    def details(self) -> dict[str, MemberDetails]:
        """The details of the members that have any, by name."""
        return {each.name: each.details for each in self.members if each.details}

    @property
    def tolerated_failures(self) -> int | None:
        """How many further voters can fail without an outage; None if that is not known."""
        voters = self._voters()
        if self.leader is None:
            return 0
        if any(each.reachable is None for each in voters):
            return None
        return max(0, sum(each.available for each in voters) - (len(voters) // 2 + 1))

    @property
    def failing_timers(self) -> tuple[FailingTimer, ...]:
        """The failures that any reachable member has seen, the oldest first."""
        seen = [it for details in self._current().values() for it in details.failing_timers]
        seen.sort(key=lambda each: (each.failed_ms, each.failures))
        return tuple({(each.machine, each.command, each.key): each for each in seen}.values())

    @property
    def last_backup(self) -> tuple[str, float] | None:
        """The member that has saved the newest scheduled backup, and its age in seconds."""
        ages = [
            (name, each.backup.age_s + each.age_s)
            for name, each in self.details.items()
            if each.backup and each.backup.age_s is not None
        ]
        return min(ages, key=lambda each: each[1], default=None)

    @property
    def problems(self) -> dict[Problem, list[str]]:
        """All problems, errors first, each with the members that have it; none if the group has."""
        found: dict[Problem, list[str]] = defaultdict(list)
        if self.leader is None:
            text = f"there is no leader, so this is only what {self.reporter} knows"
            found[Problem(Code.NO_LEADER, text)] = []
        for name, details in self._current().items():
            halted = [Problem(Code.MEMBER_HALTED, details.halted)] if details.halted else []
            for problem in (*halted, *details.problems):
                found[problem].append(name)
        found |= {problem: [] for problem in self.group_warnings()}
        return dict(sorted(found.items(), key=lambda each: each[0].is_warning))

    def group_warnings(self) -> Iterator[Problem]:
        """Yield the warnings that are in the status of no member, because they concern them all."""
        for member in self.members:
            if member.reachable is False:
                text = f"the member {member.name} does not answer at {member.address}"
                yield Problem(Code.MEMBER_UNREACHABLE, text, [member.name])
        voters, tolerated = self._voters(), self.tolerated_failures
        missing = [each.name for each in voters if not each.available]
        if missing and self.leader and tolerated is not None:
            further = f"only {tolerated} further" if tolerated else "no further"
            text = f"without {', '.join(missing)}, the group tolerates {further} failure"
            yield Problem(Code.REDUNDANCY_LOST, text + "s" * (tolerated > 1), missing)
        for timer in {(each.machine, each.command): each for each in self.failing_timers}.values():
            call = f"{timer.machine}.{timer.command}"
            end = "does not run again" if timer.has_ended else "keeps running"
            text = f"a timer of {call} has failed with {timer.error}, and {end}"
            yield Problem(Code.TIMER_FAILING, text, [call])
        for each in self.consumers:
            if each.stalled_s >= STUCK_CONSUMER_S:
                state = "has stopped handling events" if each.owner else "does not run"
                text = (
                    f"the consumer {each.name!r} of {each.machine} {state}; its lag is {each.lag}"
                )
                yield Problem(Code.CONSUMER_STUCK, text, [each.name])
        if savers := self._overdue_savers():
            text = f"a backup is overdue: without {', '.join(savers)}, no member saves any"
            yield Problem(Code.BACKUP_OVERDUE, text, savers)

    def _overdue_savers(self) -> list[str]:
        """Return the members with a schedule if all are lost, and so cannot report their delay."""
        schedules = {name: each.backup for name, each in self.details.items() if each.backup}
        if schedules.keys() & self._current().keys():
            return []
        age_s = self.last_backup[1] if self.last_backup else math.inf
        is_late = any(age_s > each.interval_s + each.grace_s for each in schedules.values())
        return list(schedules) if is_late else []

    def _voters(self) -> list[MemberView]:
        return [each for each in self.members if each.role != "learner"]

    def _current(self) -> dict[str, MemberDetails]:
        """Return the details without those from before a member was lost."""
        lost = {each.name for each in self.members if each.reachable is False}
        return {k: each for k, each in self.details.items() if k not in lost or each.halted}

    def to_json(self) -> dict[str, Any]:
        """Return the fields and the properties as JSON values."""
        backup = self.last_backup
        return {
            **to_json(self),
            "tolerated_failures": self.tolerated_failures,
            "failing_timers": to_json(self.failing_timers),
            "last_backup": backup and {"member": backup[0], "age_s": backup[1]},
            "problems": [{**it.to_json(), "members": on} for it, on in self.problems.items()],
        }


def shortened_key(key: str) -> str:
    """Return a timer's key as reports have it. Members exchange reports once a second."""
    return key if len(key) <= KEY_CHARACTERS_MAX else f"{key[:KEY_CHARACTERS_MAX]}..."


def to_json(value: Any) -> Any:
    """Return records of this module, or a tuple of them, as JSON values."""
    if type(value) in _SCALARS:
        return value
    if isinstance(value, Problem):
        return value.to_json()
    if isinstance(value, tuple):
        return [*map(to_json, value)]
    if isinstance(value, dict):
        return {name: to_json(each) for name, each in value.items()}
    return to_json(attrs.asdict(value, recurse=False)) if attrs.has(type(value)) else value


def from_json(kind: type[T], value: Any) -> T:
    """Return the value of type ``kind`` for a result of ``to_json``."""
    if kind in _SCALARS:
        return value  # type: ignore[no-any-return]
    origin, arguments, result = get_origin(kind), get_args(kind), value
    if origin is types.UnionType:
        result = None if value is None else from_json(arguments[0], value)
    elif origin is tuple:
        result = tuple(from_json(arguments[0], each) for each in value)
    elif origin is dict:
        result = {name: from_json(arguments[1], each) for name, each in value.items()}
    elif kind is Problem:
        result = Problem.from_json(value)
    elif attrs.has(kind):
        fields = _field_types(kind)
        result = kind(**{k: from_json(fields[k], value[k]) for k in fields.keys() & value.keys()})
    return result  # type: ignore[no-any-return]


@functools.cache
def _field_types(kind: type) -> Mapping[str, Any]:
    return get_type_hints(kind)
