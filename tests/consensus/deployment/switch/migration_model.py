"""Searches all states of three members between Migrate and Finish.

All members have the new program, which has one migration. Each run of it may succeed or fail, even
in a replay. Members crash at any time, and any of them may be silent when the leader decides.
Searching this phase apart from ``model`` allows logs that are long enough for a retry.

`python -m tests.consensus.deployment.switch.migration_model ENTRIES` searches all logs up to
that length.
"""

import functools
import sys
from typing import NamedTuple

from consensus.deployment.switch import rules
from consensus.deployment.switch.rules import (
    Action,
    Kind,
    MigrationLevel,
    SwitchProgress,
    SwitchState,
    SwitchStep,
)
from tests.consensus.deployment.switch.model import NAMES, answering_sets

LABEL = "v2"


class Data(NamedTuple):
    index: int = 0
    migrated_at: int = 0
    """The index of the attempt that has succeeded, or 0."""

    @property
    def levels(self):
        return (MigrationLevel("Shop", 2 if self.migrated_at else 1, 0),)


class Member(NamedTuple):
    memory: Data = Data()
    disk: Data = Data()


@functools.cache
def state_after(log):
    if not log:
        return SwitchState(LABEL, is_migrating=True)
    state = state_after(log[:-1])
    return state if log[-1] is Kind.MIGRATION else state.after(log[-1], len(log))


@functools.cache
def apply_next(log, member):
    """Return the possible outcomes of the next entry, a success first; none if it is blocked."""
    index, migrated_at = member.memory
    if index == len(log):
        return (member,)
    if log[index] is Kind.MIGRATION:
        outcomes = [migrated_at or index + 1, migrated_at]
    else:
        may_pass = rules.has_leaders_levels(member.memory.levels, log[index])
        outcomes = [migrated_at] if may_pass else []
    return tuple(Member(Data(index + 1, outcome), member.disk) for outcome in outcomes)


@functools.cache
def progress_of(log, member):
    return SwitchProgress(
        LABEL,
        state_after(log[: member.memory.index]),
        is_blocked=not apply_next(log, member),
        levels=member.disk.levels,
        levels_index=member.disk.index,
        tried_index=member.disk.index,
    )


class Group:
    """One state of the search, and what the rules allow in it."""

    def __init__(self, log, members):
        self.log = log
        self.state = state_after(log)
        self.members = dict(zip(NAMES, members, strict=True))
        self.reports = {name: progress_of(log, it) for name, it in self.members.items()}
        self.leaders = [name for name, it in self.members.items() if it.memory.index == len(log)]
        """A leader applies its whole log before it proposes a migration or a step."""

    def further_voters(self, name, reports):
        memory = self.members[name].memory
        return rules.further_voters(
            reports[name].state, memory.levels, memory.index, reports, NAMES
        )

    def received_states(self, name, answering=NAMES):
        takes_any = rules.takes_state(self.reports[name], self.reports, NAMES)
        for source in NAMES if takes_any else self.further_voters(name, self.reports):
            if source in self.leaders and source in answering:
                yield Member(self.members[source].memory, self.members[source].memory)

    def proposal(self, leader, answering):
        """Return the entry that ``Coordinator`` would propose, or None."""
        state, end = self.state, len(self.log)
        memory, disk = self.members[leader]
        if not state.awaits_finish:
            return None
        if memory.migrated_at:
            may_finish = rules.may_finish(state, memory.levels, self.reports, NAMES)
            return self._step(Action.FINISH, state.step_index, memory) if may_finish else None
        if state.step_index == end:
            return Kind.MIGRATION
        heard = {name: self.reports[name] for name in answering}
        # A member retries only after a restart that has not repeated the failed attempt.
        may_retry = disk == memory and not self.further_voters(leader, heard)
        if not (may_retry and rules.may_adopt(leader, state, end, heard, NAMES)):
            return None
        has_success = any(self.members[name].memory.migrated_at == end for name in answering)
        assert not has_success, f"Adopt discards the migration of an answering voter: {self.log}"
        return self._step(Action.ADOPT, end, memory)

    def _step(self, action, after, data):
        levels = rules.named_levels(action, self.state, data.levels)
        return SwitchStep(action, LABEL, after, levels=levels)


def successors(log, members, entries_max):
    group = Group(log, members)
    for place, (name, member) in enumerate(group.members.items()):
        saved, crashed = Member(member.memory, member.memory), Member(member.disk, member.disk)
        for changed in {saved, crashed, *apply_next(log, member), *group.received_states(name)}:
            yield log, tuple(sorted((*members[:place], changed, *members[place + 1 :])))
    if len(log) >= entries_max:
        return
    for leader in group.leaders:
        for answering in answering_sets(leader):
            if entry := group.proposal(leader, answering):
                yield (*log, entry), members


def check(log, members):
    run_without_faults(log, members, NAMES)
    if state_after(log).is_open:
        return
    attempts = {member.memory.migrated_at for member in members if member.memory.index == len(log)}
    assert len(attempts) <= 1 and 0 not in attempts, f"wrong state after Finish: {log}"
    saved = sum(member.disk.migrated_at == len(log) - 1 for member in members)
    assert saved >= 2, f"no quorum has saved the migration: {log}"
    for silent in NAMES:
        run_without_faults(log, members, NAMES.replace(silent, ""))


@functools.cache
def run_without_faults(log, members, answering):
    """Once each run of the migration succeeds, all answering members must pass Finish."""
    group = Group(log, members)
    following = dict(group.members)
    for name in answering:
        member = following[name]
        memory = (*group.received_states(name, answering), *apply_next(log, member), member)[
            0
        ].memory
        following[name] = Member(memory, memory)
    if following != group.members:
        run_without_faults(log, tuple(following.values()), answering)
    elif entries := {group.proposal(leader, answering) for leader in group.leaders} - {None}:
        for entry in entries:
            run_without_faults((*log, entry), members, answering)
    else:
        is_finished = not group.state.is_open and {*answering} <= {*group.leaders}
        assert is_finished, f"the switch is stuck: {log}, {members}"


def search(entries_max):
    """Check each reachable state, and return their number."""
    first = (), (Member(),) * len(NAMES)
    seen = {first}
    pending = [first]
    try:
        while pending:
            log, members = pending.pop()
            check(log, members)
            found = set(successors(log, members, entries_max)) - seen
            seen |= found
            pending += found
    finally:
        for cached in (state_after, apply_next, progress_of, run_without_faults):
            cached.cache_clear()
    return len(seen)


if __name__ == "__main__":
    print(search(int(sys.argv[1])), "states")
