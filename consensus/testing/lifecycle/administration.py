"""The operations of an operator: snapshots, backups, changes of members, and releases."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from functools import partial

from consensus import errors
from consensus.member.node import Node
from consensus.problems import Code, Problem
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.invariants import check_invariants, wait_for_timers
from consensus.testing.lifecycle.records import Backup
from consensus.testing.lifecycle.registry import Choices, Work, operation
from consensus.testing.lifecycle.run import TIMEOUT_S, MemberState, Run, Skip
from consensus.testing.lifecycle.subject import label_in

MEMBERS_MAX = 5


def _may_fail(function: Callable[..., object], *arguments: object) -> Work:
    """Return work that may be refused or time out."""

    def work() -> None:
        with contextlib.suppress(errors.ConsensusError):
            function(*arguments)

    return work


def _skip_after_lost_disk(run: Run) -> None:
    """A second member without data is more than a group has to survive."""
    if any(each.has_lost_disk for each in run.members.values()):
        raise Skip


@operation(2.5, member=Choices.member)
def snapshot(run: Run, member: int = 0) -> Work:
    """Write a snapshot."""
    return _may_fail(run.replica(run.member(member)).save_snapshot)


@operation(1, member=Choices.member)
def transfer_leadership(run: Run, member: int = 0) -> Work:
    """Make a member the leader."""
    replica = run.replica(run.member(member))
    return _may_fail(replica.transfer_leadership, replica.name)


@operation(1.5, through=Choices.member)
def join(run: Run, through: int = 0) -> Work:
    """Start a new member with ``join=``."""
    known = run.member(through)
    if len(run.members) + len(run.absent) >= MEMBERS_MAX or known.is_leaving or not known.is_voter:
        raise Skip
    if known.was_rebuilt and run.is_changing and (run.faults or run.has_plain_machine):
        raise Skip  # it may not answer before a later step, for which the start would wait
    member = run.join(run.replica(known).name)
    replica = run.group.replicas[member.name]

    def wait() -> None:
        replica.wait_ready(TIMEOUT_S)
        member.is_voter = True

    return _may_fail(wait)


@operation(0.8, through=Choices.member)
def add_absent(run: Run, through: int = 0) -> Work:
    """Add a learner to a group that is already in use, without starting the learner."""
    known = run.member(through)
    if run.absent or len(run.members) >= MEMBERS_MAX or known.is_leaving:
        raise Skip
    if run.records.last_index == run.records.first_index:
        raise Skip
    replica, network, name = run.replica(known), run.group._network, run.new_name()
    run.group._thread.run(network.listen(name))
    run.absent.append(name)
    return _may_fail(partial(replica.add_member, name, network.address(name), learner=True))


@operation(1)
def start_absent(run: Run) -> None:
    """Start the learner from ``add_absent`` with ``join=``."""
    if not run.absent:
        raise Skip
    run.start_absent()


@operation(1.5, member=Choices.member_or_leader, through=Choices.member)
def remove(run: Run, member: int | str = 0, through: int = 1) -> Work:
    """Remove a member."""
    _skip_after_lost_disk(run)
    chosen, replica = run.member(member), run.replica(run.member(through))
    voters = [each for each in run.members.values() if each.is_voter and not each.is_leaving]
    learners = {each.id for each in replica.status().engine.members if each.learner}
    if chosen.is_leaving or all(each is chosen or each.name in learners for each in voters):
        raise Skip
    chosen.removals += 1
    run.is_changing = True

    def work() -> None:
        try:
            replica.remove_member(chosen.name)
            chosen.is_removed = True
        except errors.ChangeRefused as error:
            chosen.refusal = f"{replica.name} raised {type(error).__name__}: {error}"
            chosen.removals -= 1

    return _may_fail(work)


@operation(2, member=Choices.member_or_leader)
def rebuild(run: Run, member: int | str = 0) -> Work:
    """Replace the state of a member with the leader's."""
    _skip_after_lost_disk(run)
    chosen = run.member(member)
    replica = run.replica(chosen)
    chosen.was_rebuilt = run.is_changing = True
    return _may_fail(replica.rebuild)


@operation(1.5, member=Choices.member, via=["replica", "replica", "client"])
def backup(run: Run, member: int = 0, via: str = "replica") -> Work:
    """Save a backup."""
    chosen = run.member(member)
    source = run.replica(chosen) if via == "replica" else run.group.client(chosen.name)
    records, began = run.records, run.moment()
    path = run.directory / f"{id(records)}-{began.order}.backup"

    def work() -> None:
        records.backups.append(Backup(path, source.backup(path, timeout_s=TIMEOUT_S).index, began))

    return _may_fail(work)


@operation(0.8, size=[3, 3, 3, 1])
def restore(run: Run, size: int = 3) -> None:
    """Check the group, and replace it with a new group restored from its last backup."""
    if not run.records.backups:
        raise Skip
    check_invariants(run)
    latest = run.records.backups[-1]
    run.restore(latest.path, latest.last_index, size)


def _has_releases(run: Run, *, rolling: bool) -> bool:
    """Return whether there are earlier releases, which can run beside the latest if ``rolling``."""
    changed = [subject for subject in run.subjects.values() if subject.earlier]
    return bool(changed) and all(subject.rolling or not rolling for subject in changed)


def _change_release(run: Run, members: list[MemberState], *, earlier: bool) -> None:
    run.group.stop(*(member.name for member in members))
    if run.records.upgraded_after is None:
        run.records.upgraded_after = run.records.last_index
    for member in members:
        member.earlier = earlier
        run.start(member)
    # A new member must have a version that the group may activate at any moment.
    run.earlier = not run.has_new_version and any(each.earlier for each in run.members.values())


def _caught_up(run: Run, member: MemberState) -> MemberState:
    """A member that has not applied its log yet would apply it with the other release."""
    if member.name not in run.group.majority():
        raise Skip
    try:
        run.replica(member).wait_ready(TIMEOUT_S)
    except errors.ConsensusError:
        raise Skip from None
    return member


@operation(4, member=Choices.member)
def upgrade_member(run: Run, member: int = 0) -> None:
    """Restart one member with the latest release, while the others serve."""
    if not (run.member(member).earlier and _has_releases(run, rolling=True)):
        raise Skip
    have_joined = not run.absent and all(each.is_voter for each in run.members.values())
    if run.has_new_version and not have_joined:
        raise Skip  # the group does not know the release of a member that has not joined yet
    _change_release(run, [_caught_up(run, run.member(member))], earlier=False)


@operation(1.5, member=Choices.member)
def roll_back(run: Run, member: int = 0) -> None:
    """Restart one member with the earlier release, unless the log may need the newer release."""
    if run.member(member).earlier or not (run.may_roll_back and _has_releases(run, rolling=True)):
        raise Skip
    others = [each for each in run.members.values() if not each.is_leaving]
    if run.has_new_version and not any(each.earlier for each in others):
        raise Skip
    _change_release(run, [_caught_up(run, run.member(member))], earlier=True)
    if run.has_new_version:  # no member may activate it because of an outdated report
        run.settle()
        run.until(9, "outdated report", partial(_disagreeing, run))


def _disagreeing(run: Run) -> str:
    """Return an obstacle unless all members know the same programs of each other."""

    async def programs(node: Node) -> object:
        return node.group.monitor.exchange.table.programs()

    first, *others = (each._run(programs) for each in run.group.replicas.values())
    return "" if all(each == first for each in others) else "the members' reports differ"


@operation(2)
def upgrade_group(run: Run) -> None:
    """Stop the callers and all members, and start the members with the latest release.

    A release with another label gets a switch.
    """
    has_earlier = any(each.earlier for each in run.members.values())
    if not (has_earlier and _has_releases(run, rolling=False)):
        raise Skip
    run.timeline.stand_still()
    run.settle()
    wait_for_timers(run)  # or some members would run one with each release
    run.settle()
    label = _label(run, earlier=False)
    needs_switch = label != _label(run, earlier=True)
    if needs_switch:
        run.until(4, "switch does not begin", partial(_begin_switch, run, label))
    _change_release(run, list(run.members.values()), earlier=False)
    if needs_switch:  # after some faults during a switch, an operator must start the old program
        run.until(4, "switch does not end", partial(_open_switch, run))
        run.settle()


def _label(run: Run, *, earlier: bool) -> str:
    return label_in(*(subject.release(earlier) for subject in run.subjects.values()))


def _begin_switch(run: Run, label: str) -> None:
    run.replica(run.member(0)).begin_switch(label, run.patience_s)


def _open_switch(run: Run) -> str:
    """Return why commands still wait. A failed migration ends the history at once."""
    statuses = [replica.status() for replica in run.group.replicas.values()]
    problems = [Problem.of(text) for status in statuses for text in status.problems]
    for problem in problems:
        if problem.code is Code.MIGRATION_FAILED:
            raise Violation(6, "failed migration", problem.text)
    return "; ".join(problem for problem in problems if problem.code is Code.SWITCH_OPEN)
