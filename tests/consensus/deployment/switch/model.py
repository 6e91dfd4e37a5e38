"""Searches all states of three members that follow the rules of a switch.

Raft is reduced to one committed log. Any member may act as the leader, however far it is behind,
so steps and commands can be out of date. A member may crash at any time, and start with either
program. The state of its machines is their *history*: the commands that have run, with their
programs, and each program that has loaded the data of another program.

`python -m tests.consensus.deployment.switch.model ENTRIES` searches all logs up to that length.
"""

import functools
import sys
from typing import NamedTuple

from consensus.deployment.switch import rules
from consensus.deployment.switch.rules import (
    Action,
    Kind,
    SwitchProgress,
    SwitchState,
    SwitchStep,
)

LABELS = ("v1", "v2")
NAMES = "abc"


class Command(NamedTuple):
    kind: Kind
    label: str


class Data(NamedTuple):
    index: int
    history: tuple[str, ...]
    writer: str


class Member(NamedTuple):
    label: str
    memory: Data
    disk: Data


class Log:
    """Entries, and what a single server with the right program at each index makes of them."""

    def __init__(self, entries=(), states=(SwitchState("v1"),), histories=((),)):  # noqa: B008
        self.entries = entries
        self.states = states
        self.histories = histories
        self.append = functools.cache(self._append)

    def _append(self, entry):
        index = len(self.entries) + 1
        state = self.states[-1]
        history = self.histories[-1]
        if isinstance(entry, SwitchStep):
            state = state.after(entry, index)
            if state.label != self.states[-1].label:
                history += (f"{state.label} loads",)
        elif entry.label == state.label and state.next_label is None:
            expected = Kind.MIGRATION if state.is_migrating else Kind.COMMAND
            if entry.kind is expected:
                history += (f"{state.label} runs {index}",)
        return Log((*self.entries, entry), (*self.states, state), (*self.histories, history))


def start(label, disk):
    history = disk.history if disk.writer == label else (*disk.history, f"{label} loads")
    return Member(label, Data(disk.index, history, label), disk)


@functools.cache
def apply_next(log, member):
    """Return the member after its next entry; the same member at the end, and None if blocked."""
    index, history, label = member.memory
    if index == len(log.entries):
        return member
    entry = log.entries[index]
    state = log.states[index]
    if isinstance(entry, SwitchStep):
        if not rules.may_pass_step(label, state, log.states[index + 1]):
            return None
    else:
        has_label = entry.label == state.label
        if not rules.may_apply(label, state, entry.kind, has_label=has_label):
            return None
        if not state.drops(entry.kind, has_label=has_label):
            history += (f"{label} runs {index + 1}",)
    return member._replace(memory=Data(index + 1, history, label))


@functools.cache
def progress_of(log, member):
    state = log.states[member.memory.index]
    is_saved = member.disk.index >= state.step_index or member.label != state.label
    return SwitchProgress(member.label, state, apply_next(log, member) is None, is_saved)


def reports_of(log, members):
    return {name: progress_of(log, member) for name, member in zip(NAMES, members, strict=True)}


def may_save(log, member):
    return rules.may_save(member.label, log.states[member.memory.index])


def received_states(log, members, member, reports):
    if rules.takes_state(progress_of(log, member), reports, NAMES):
        for source in members:
            if may_save(log, source) and source.memory.index == len(log.entries):
                yield start(member.label, source.memory)


def leaders_step(name, reports):
    label, state, is_blocked, *_ = reports[name]
    if rules.may_migrate(name, reports, NAMES, NAMES):
        return SwitchStep(Action.MIGRATE, label, state.step_index)
    if state.target == state.label == label and not is_blocked:
        return SwitchStep(Action.FINISH, label, state.step_index)
    return None


def proposals(name, reports):
    label, state, *_ = reports[name]
    if step := leaders_step(name, reports):
        yield step
    if state.next_label is not None:
        yield SwitchStep(Action.ABORT, state.next_label, state.step_index)
        return
    yield SwitchStep(Action.BEGIN, LABELS[state.label == "v1"], state.step_index)
    if label == state.label:
        yield Command(Kind.MIGRATION if state.is_migrating else Kind.COMMAND, label)


def successors(log, members, entries_max):
    reports = reports_of(log, members)
    for place, member in enumerate(members):
        changed = {apply_next(log, member) or member}
        changed.update(start(label, member.disk) for label in LABELS)
        changed.update(received_states(log, members, member, reports))
        if may_save(log, member):
            changed.add(member._replace(disk=member.memory))
        for successor in changed - {member}:
            yield log, tuple(sorted((*members[:place], successor, *members[place + 1 :])))
        if len(log.entries) < entries_max:
            for entry in proposals(NAMES[place], reports):
                yield log.append(entry), members


def check_histories(log, members):
    for label, memory, disk in members:
        assert disk.history == log.histories[disk.index], f"wrong data on disk: {log.entries}"
        if label == log.states[memory.index].label:
            assert memory.history == log.histories[memory.index], f"wrong state: {log.entries}"


def answering_sets(leader):
    """Return each set of members that may be answering a leader."""
    one, other = NAMES.replace(leader, "")
    return leader, leader + one, leader + other, NAMES


def check_migrate(log, members):
    """A quorum must keep the next program, even if all silent members return with the old one."""
    reports = reports_of(log, members)
    for leader, own in reports.items():
        if own.label != own.state.next_label:
            continue
        for answering in answering_sets(leader):
            if sum(reports[name].label == own.label for name in answering) < 2:
                may_migrate = rules.may_migrate(leader, reports, NAMES, answering)
                assert not may_migrate, f"Migrate has no quorum: {log.entries}"


def check_completion(log, members):
    """Once Begin has returned, restarting all members with the next program ends the switch."""
    begun = log.states[-1]
    reports = reports_of(log, members)
    if begun.next_label is None or rules.unsaved_voters(begun, reports, NAMES, NAMES):
        return
    restarted = tuple(start(begun.next_label, member.disk) for member in members)
    for leader in NAMES:
        run_without_faults(log, restarted, leader)


@functools.cache
def run_without_faults(log, members, leader):
    before = None
    while before != (log, members, leader):
        before = log, members, leader
        reports = reports_of(log, members)
        members = tuple(
            apply_next(log, member) or next(received_states(log, members, member, reports), member)
            for member in members
        )
        if members == before[1]:
            leader = next(iter(rules.better_leaders(leader, reports, NAMES, NAMES)), leader)
            step = leaders_step(leader, reports)
            log = log.append(step) if step else log
    has_caught_up = all(member.memory.index == len(log.entries) for member in members)
    assert has_caught_up, f"the switch is stuck: {log.entries}"
    assert not log.states[-1].is_open, f"the switch is stuck: {log.entries}"
    check_histories(log, members)


def search(entries_max):
    """Check each reachable state, and return their number."""
    first = Log(), (start("v1", Data(0, (), "v1")),) * len(NAMES)
    seen = {first}
    pending = [first]
    try:
        while pending:
            log, members = pending.pop()
            check_histories(log, members)
            check_migrate(log, members)
            check_completion(log, members)
            found = set(successors(log, members, entries_max)) - seen
            seen |= found
            pending += found
    finally:
        for cached in (apply_next, progress_of, run_without_faults):
            cached.cache_clear()
    return len(seen)


if __name__ == "__main__":
    print(search(int(sys.argv[1])), "states")
