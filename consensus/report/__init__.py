"""The group report behind ``raftyard status``, the health check, the metrics and the console.

Members and clients of different releases exchange these records as JSON. A reader ignores the
fields that it does not know, so a new field needs a default.
"""

from __future__ import annotations

import math
import shlex
from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

import attrs

from consensus.problems import Code, Problem, advised, with_addresses
from consensus.quorum import quorum_size
from consensus.report.records import (
    BackupReport,
    CommandCounts,
    ConsumerReport,
    FailingTimer,
    Histogram,
    MemberDetails,
    MemberView,
    PendingTimer,
    SlowCall,
)
from consensus.report.serialization import to_json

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

STUCK_CONSUMER_S: Final = 30.0
"""A consumer that has events and handles none for this time is a problem."""
ENDED_TIMER_WARNS_MS: Final = 24 * 3600 * 1000
ROLLOUT_PAUSED_S: Final = 300.0
"""A rollout that lasts for this time is a problem."""


@attrs.frozen
class GroupReport:
    """The members, consumers, timers and problems of a group.

    Args:
        reporter: the member that made the report. The consumers and timers come from its state.
        leader, term: the leader and the term that the reporter knows. ``leader`` is None if the
            reporter knows no leader.
        members: all members, in the order of their names.
        from_leader: whether ``members`` is the leader's view. If there is no leader or the leader
            did not respond, it is the reporter's own view.
        time_ms: the group's time, in milliseconds since the epoch.
        active_release: the release of Raftyard that the group has activated; "" if it is not known.
        consumers: the named consumers of all machines.
        timers_pending: the number of pending timers of each machine that has had timers.
        next_timers: the pending timers that are due first. ``list_timers`` returns more.
        label: the label of the group's program.
        next_label: the label that the group is switching to, or None if no switch is in progress.
        switch_index: the index at which ``label`` or ``next_label`` was last set.
        is_migrating: whether the switch in progress has passed its Migrate step, after which it
            cannot be aborted.
        switch_open_s: how long the switch in progress has been holding back commands, or 0.
        needed_label: usually None. If no reachable member can apply the rest of the log, this is
            the label of the program that you must start on a member before commands can continue.
        jobs: the numbers of "free", "claimed", "delayed" and "failed" jobs of each ``Queue``.
        timers_kept: the number of failed one-time timers that wait for a retry. ``failing_timers``
            has the latest 100 of each machine.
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
    is_migrating: bool = False
    switch_open_s: float = 0.0
    needed_label: str | None = None
    jobs: dict[str, dict[str, int]] = attrs.field(factory=dict, hash=False)
    timers_kept: int = 0

    @property
    def details(self) -> dict[str, MemberDetails]:
        """The details of each member that has reported them, by name."""
        return {member.name: member.details for member in self.members if member.details}

    @property
    def tolerated_failures(self) -> int | None:
        """How many more voters can fail without causing an outage, or None if unknown.

        A slow voter does not count. Only the leader knows whether a voter keeps up.
        """
        voters = self._voters()
        if self.leader is None:
            return 0
        if any(voter.reachable is None for voter in voters):
            return None
        count = max(0, sum(map(_is_reliable, voters)) - quorum_size(len(voters)))
        return None if count and not self.from_leader else count

    @property
    def applying_voters(self) -> int:
        """How many voters can apply commands. A rollout lowers that number."""
        return sum(voter.available for voter in self._voters())

    @property
    def failing_timers(self) -> tuple[FailingTimer, ...]:
        """The failing timers that any reachable member has reported, oldest first."""
        seen = [timer for details in self._current().values() for timer in details.failing_timers]
        seen.sort(key=lambda timer: (timer.failed_ms, timer.failures))
        return tuple({(timer.machine, timer.command, timer.key): timer for timer in seen}.values())

    @property
    def last_backup(self) -> tuple[str, float] | None:
        """The member that saved the newest scheduled backup, and that backup's age in seconds."""
        ages = [
            (name, details.backup.age_s + details.age_s)
            for name, details in self.details.items()
            if details.backup and details.backup.age_s is not None
        ]
        return min(ages, key=lambda item: item[1], default=None)

    @property
    def problems(self) -> dict[Problem, list[str]]:
        """All problems, errors first, each with the members that it affects.

        A problem that concerns the whole group lists no members.
        """
        found: dict[Problem, list[str]] = defaultdict(list)
        own = self.details.get(self.reporter)
        knows_cause = own is not None and any(it.code is Code.NO_LEADER for it in own.problems)
        is_outside = self.leader is None and all(it.name != self.reporter for it in self.members)
        if self.leader is None and not knows_cause:
            text = f"there is no leader, so this is only what {self.reporter} knows"
            problem = Problem(Code.NO_LEADER, text)
            if is_outside:  # the group may well have a leader
                why = "is not in the group" if self.members else "has not joined"
                remedy = f"Run this member's health check, which says why it {why}"
                problem = advised(Code.NO_LEADER, text, remedy=remedy)
            elif own is not None and own.halted:  # here too
                remedy = "Ask another member about the group, because this one has halted"
                if len(self.members) == 1:
                    remedy = "Resolve the halt first, because this is the only member"
                problem = advised(Code.NO_LEADER, text, remedy=remedy)
            found[problem] = []
        for name, details in self._current().items():
            problems = details.problems
            if details.halted and all(it.code is not Code.MEMBER_HALTED for it in problems):
                problems = Problem(Code.MEMBER_HALTED, details.halted), *problems
            for problem in problems:
                found[problem].append(name)
        if not is_outside:  # no member answers one that was removed
            found |= {problem: [] for problem in self.group_warnings()}
        if self._has_migration_failed_everywhere():
            found = {it: names for it, names in found.items() if not _advises_finishing(it)}
        addresses = {member.name: member.address for member in self.members}
        found = {with_addresses(problem, addresses): names for problem, names in found.items()}
        return dict(sorted(found.items(), key=lambda item: item[0].is_warning))

    def group_warnings(self) -> Iterator[Problem]:
        """Yield the warnings about the group as a whole, which appear in no member's status."""
        for member in self.members:
            if member.refusal:
                text = f"connections with {member.name} are refused: {member.refusal}"
                yield Problem(Code.MEMBER_REFUSED, text, [member.name])
            elif member.halt_notice and not member.reachable:
                text = f"the member {member.name} has halted: {member.halt_notice}"
                remedy = "Keep all data directories, and follow the advice in that member's log"
                yield advised(Code.MEMBER_UNREACHABLE, text, [member.name], remedy=remedy)
            elif member.problem:
                yield member.problem
            elif member.reachable is False:
                text = f"the member {member.name} does not answer at {member.address}"
                yield Problem(Code.MEMBER_UNREACHABLE, text, [member.name])
        voters = self._voters()
        tolerated = self.tolerated_failures
        preparing = {name: each for name, each in self._current().items() if each.preparation}
        missing = [it.name for it in voters if not (_is_reliable(it) or it.name in preparing)]
        if missing and self.leader and tolerated is not None:
            further = f"only {tolerated} further" if tolerated else "no further"
            text = f"without {', '.join(missing)}, the group tolerates {further} failure"
            yield Problem(Code.REDUNDANCY_LOST, text + "s" * (tolerated > 1), missing)
        if any(each.preparation_s >= ROLLOUT_PAUSED_S for each in preparing.values()):
            text = (
                f"a rollout has paused at {', '.join(preparing)}, so {self.applying_voters} of "
                f"{len(voters)} voters can apply commands"
            )
            yield Problem(Code.ROLLOUT_PAUSED, text, preparing)
        latest = {(timer.machine, timer.command): timer for timer in recent_failures(self)}
        for timer in latest.values():
            call = f"{timer.machine}.{timer.command}"
            text = f"a timer of {call} has failed with {timer.error}, and {timer.outlook}"
            yield Problem(Code.TIMER_FAILING, text, [call])
        for consumer in self.consumers:
            if consumer.stalled_s >= STUCK_CONSUMER_S:
                yield _stuck(consumer)
        if savers := self._overdue_savers():
            text = f"a backup is overdue: without {', '.join(savers)}, no member saves any"
            yield Problem(Code.BACKUP_OVERDUE, text, savers)

    def _has_migration_failed_everywhere(self) -> bool:
        """Return whether each voter with the group's program has run a migration, and failed.

        A voter that does not answer may have succeeded, and a paused one has not tried.
        """
        voters, current = self._voters(), self._current()
        if not self.is_migrating or any(voter.name not in current for voter in voters):
            return False
        migrating = [current[it.name] for it in voters if current[it.name].label == self.label]
        return len(migrating) >= quorum_size(len(voters)) and all(
            not each.paused_index and any(it.code is Code.MIGRATION_FAILED for it in each.problems)
            for each in migrating
        )

    def _overdue_savers(self) -> list[str]:
        """Return the members with a schedule if all are lost, and so cannot report their delay."""
        schedules = {
            name: details.backup for name, details in self.details.items() if details.backup
        }
        if schedules.keys() & self._current().keys():
            return []
        age_s = self.last_backup[1] if self.last_backup else math.inf
        is_late = any(
            age_s > schedule.interval_s + schedule.grace_s for schedule in schedules.values()
        )
        return list(schedules) if is_late else []

    def _voters(self) -> list[MemberView]:
        return [member for member in self.members if member.role != "learner"]

    def _current(self) -> dict[str, MemberDetails]:
        """Return the details without those from before a member was lost."""
        lost = {it.name for it in self.members if it.reachable is False and not it.problem}
        return {
            name: details
            for name, details in self.details.items()
            if name not in lost or details.halted
        }

    def to_json(self) -> dict[str, Any]:
        """Return the fields and the properties as JSON values."""
        backup = self.last_backup
        return {
            **to_json(self),
            "tolerated_failures": self.tolerated_failures,
            "applying_voters": self.applying_voters,
            "failing_timers": to_json(self.failing_timers),
            "last_backup": backup and {"member": backup[0], "age_s": backup[1]},
            "problems": [
                {**problem.to_json(), "members": names} for problem, names in self.problems.items()
            ],
        }


def is_slow(details: MemberDetails | None) -> bool:
    """Return whether a member has reported that it is slow."""
    return details is not None and any(it.code is Code.MEMBER_SLOW for it in details.problems)


def cut_off(name: str, address: str) -> Problem:
    """Return the problem of a member that is running, but that its peers cannot reach."""
    text = f"the member {name} is running, but its peers get no answer from it at {address}"
    remedy = "Unless it reports another cause, check the network and the firewall between them"
    return advised(Code.MEMBER_UNREACHABLE, text, [name], remedy=remedy)


def _stuck(consumer: ConsumerReport) -> Problem:
    state = "has stopped handling events" if consumer.owner else "does not run"
    text = (
        f"the consumer {consumer.name!r} of {consumer.machine} {state}; its lag is {consumer.lag}"
    )
    if consumer.next_position is None:
        return Problem(Code.CONSUMER_STUCK, text, [consumer.name])
    which = shlex.join([consumer.name, "--machine", consumer.machine])
    remedy = (
        "Start the consumer, or read its log. To skip its next event, run `raftyard consumer move "
        f"{which} --after {consumer.next_position}`. `raftyard consumer remove` removes a consumer"
    )
    return advised(Code.CONSUMER_STUCK, text, [consumer.name], remedy=remedy)


def _is_reliable(member: MemberView) -> bool:
    return member.available and not is_slow(member.details)


def recent_failures(report: GroupReport) -> list[FailingTimer]:
    """Return the failing timers that are a warning. Those that ended earlier are only listed."""
    return [
        timer
        for timer in report.failing_timers
        if not timer.has_ended or report.time_ms - timer.failed_ms < ENDED_TIMER_WARNS_MS
    ]


def _advises_finishing(problem: Problem) -> bool:
    """Return whether the remedy is to wait for a switch, or to start a member with its program."""
    if problem.code is Code.SWITCH_OPEN:
        return problem.is_warning
    return problem.code in (Code.LABEL_DIFFERS, Code.REDUNDANCY_LOST)
