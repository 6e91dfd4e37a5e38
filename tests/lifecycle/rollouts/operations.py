"""The steps of a rollout. They have no weight, because ``Rollouts`` draws them."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from unittest import mock

from consensus import Node
from consensus.engines.native.transfer_control import NativeTransferControl
from consensus.testing.lifecycle import calls, faults
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.registry import Choices, operation
from consensus.testing.lifecycle.run import TIMEOUT_S, MemberState, Skip
from tests.lifecycle.rollouts.installer import Installer
from tests.lifecycle.rollouts.phases import PHASES, PhaseWatch
from tests.lifecycle.rollouts.run import RolloutRun
from tests.lifecycle.switches.operations import STOPS
from tests.lifecycle.switches.programs import PERIOD_S, SHOPS, Defect, Program

EARLY_DEFECTS = (Defect.NO_START, Defect.RAISES, Defect.HANGS, Defect.KILLS)
"""The first member finds them in its own state."""
VICTIMS = ["leader", "first", "former", "next", "all"]
PHASE_ELECTIONS = 8
"""The longest wait for a phase, in election timeouts. Some switches never reach it."""
COMPACTION_ELECTIONS = 3
POLL_S = 0.005


def _order(choices: Choices) -> tuple[int, ...]:
    return tuple(choices.random.sample(range(5), 5))


def _in_order(run: RolloutRun, order: Sequence[int]) -> list[MemberState]:
    members = run.staying()
    places = dict.fromkeys([*order, *range(len(members))])
    return [members[place] for place in places if place < len(members)]


def _outdated(run: RolloutRun, order: Sequence[int], program: Program) -> list[MemberState]:
    return [member for member in _in_order(run, order) if run.installed[member.name] != program]


def _installer(run: RolloutRun) -> Installer:
    return run.extensions["operator"]


def _end_faults(run: RolloutRun, program: Program) -> None:
    """Skip a step unless the group only lacks the restarts with ``program``. No remedy is used."""
    labels = {each.label for each in run.installed.values()}
    is_intact = all(member.is_voter and not member.is_leaving for member in run.members.values())
    if not is_intact or labels - {program.label, run.switch_state().label} or run.is_disturbed:
        raise Skip
    run.heal()
    for member in run.members.values():
        if member.name not in run.group.replicas:
            run.start(member)
    installer = _installer(run)
    installer.require_service()
    label = run.switch_state().label
    with installer.passive():
        for member in run.members.values():
            if run.installed[member.name].label == label:
                replica = run.group.replicas[member.name]
                run.until(4, "group does not recover", partial(replica.wait_ready, TIMEOUT_S))


@operation(0, order=_order, how=["stop", *STOPS])
def roll(
    run: RolloutRun, order: Sequence[int] = (), how: str = "stop", count: int | None = None
) -> None:
    """Restart members as a loop of ``systemctl restart`` does. It must need no other action.

    Args:
        count: pause after so many members.
    """
    program = run.programs[-1]
    installer = _installer(run)
    _end_faults(run, program)
    before = run.switch_state()
    if len(run.members) < 3:
        how = "stop"  # a crash of the last former member needs the former program
    for member in _outdated(run, order, program)[:count]:
        run.install([member], program, how)
        failure = not installer.await_ready(member)
        is_early = program.defect in EARLY_DEFECTS or program.changes_type
        if is_early and how == "stop" and before.label != program.label:
            if not failure or run.switch_state() != before:
                raise Violation(4, "bad release passes the first member", run.describe())
            run.note_outcome(program, "stopped at the first member")
        if failure and not program.is_bad:
            raise Violation(4, "good release fails", run.describe())
        if failure:
            run.disturb()
            return
    if not program.is_bad:
        installer.require_service()
        run.counts["event rollout " + ("paused" if _outdated(run, (), program) else "ended")] += 1


@operation(0, member=Choices.member, how=["stop", *STOPS])
def upgrade(
    run: RolloutRun, member: int = 0, how: str = "stop", release: int = -1, elections: float = 2
) -> None:
    """Restart a member with a published program, whether or not the others are ready.

    Args:
        release: the place of the program in the order of publication.
        elections: the longest wait for the member's readiness, in election timeouts.
    """
    chosen = run.member(member)
    program = run.programs[max(release, -len(run.programs))]
    run.replica(chosen)
    if run.installed[chosen.name] == program or chosen.is_leaving:
        raise Skip
    run.disturb()
    run.install([chosen], program, how)
    _installer(run).await_preparation(chosen, elections)


@operation(0, how=STOPS)
def abandon(run: RolloutRun, how: str = "stop") -> None:
    """Give the upgraded members the group's program again."""
    state = run.switch_state()
    program = run.program(state.label)
    upgraded = _outdated(run, (), program)
    if state.is_open or not upgraded or 2 * len(upgraded) > len(run.members):
        raise Skip
    for member in upgraded:
        run.install([member], program, how)
    run.counts["event rollout abandoned"] += 1


@operation(0, order=_order, withhold=[False, True, True], sales=[0, 0, 1])
def stop_all(
    run: RolloutRun, order: Sequence[int] = (), withhold: bool = False, sales: int = 0
) -> None:
    """Stop all members cleanly, and start them with the last program. No other must be needed.

    Args:
        withhold: the leader hears no answer to its last commands, so nobody applies them.
        sales: the commands that are sent after each stop.
    """
    program = run.programs[-1]
    installer = _installer(run)
    _end_faults(run, program)
    members = _in_order(run, order)
    if withhold:
        leave_unapplied(run)
    for member in members:
        run.group.stop(member.name)
        for _ in range(sales):
            _begin_sale(run, members[-1])
            time.sleep(POLL_S)
    run.end_withholding()
    run.install(members, program)
    installer.require_service()
    run.counts["event clean stops"] += 1
    run.counts["event unapplied commands dropped"] += run.replica(members[0])._run(_has_dropped)


async def _has_dropped(node: Node) -> bool:
    return bool(node.group.gate.promises.dropped)


def _begin_sale(run: RolloutRun, member: MemberState) -> None:
    shop = max(run.subjects.keys() & SHOPS.keys())
    place = list(run.members).index(member.name)
    with contextlib.suppress(Skip):
        run.begin("command", calls.command(run, shop, "sell", {"item": 2}, member=place))


def leave_unapplied(run: RolloutRun) -> None:
    """Put a sale and the run of a timer into the log of each member, and let none commit them."""
    with contextlib.suppress(Skip):
        leader = run.member("leader")
        run.withhold(leader.name)
        index = run.replica(leader).status().engine.log_index
        run.timeline.advance(PERIOD_S)
        _begin_sale(run, leader)
        replicas = run.group.replicas.values()
        _wait(run, 0.4, lambda: all(it.status().engine.log_index > index for it in replicas))


def _wait(run: RolloutRun, elections: float, is_done: Callable[[], object]) -> None:
    ends_s = time.monotonic() + elections * run.election_s
    while not is_done() and time.monotonic() < ends_s:
        run.check_members()
        time.sleep(POLL_S)


@operation(
    0,
    order=_order,
    phase=[*PHASES],
    victim=VICTIMS,
    fault=[*STOPS, "crash", "lose_disk", "lose_disk", "outage", "partition", "former program"],
)
def interrupt(
    run: RolloutRun,
    order: Sequence[int] = (),
    phase: str = "begun",
    victim: str = "leader",
    fault: str = "crash",
) -> None:
    """Restart members until a majority has the last program, and cause a fault in the switch.

    Args:
        victim: the "leader", the "first" member in the phase or an "other" one, a member with the
            "former" or the "next" program, or "all".
    """
    program = run.programs[-1]
    _end_faults(run, program)
    before = run.switch_state()
    outdated = _outdated(run, order, program)
    remaining = (len(run.members) - 1) // 2
    if len(outdated) <= remaining:
        raise Skip
    run.disturb()
    links = set(itertools.permutations(run.members, 2))
    watch = PhaseWatch(phase, before.step_index, lambda: run.silence(links))
    for name in run.members:
        run.group.replicas[name]._run(watch.attach)
    for member in outdated[: len(outdated) - remaining]:
        run.install([member], program)
        if run.group.is_live(member.name):
            run.group.replicas[member.name]._run(watch.attach)
    installer = _installer(run)

    def has_ended() -> object:
        installer.keep_calling()
        state = run.switch_state()
        return watch.member or installer.failures() or (state != before and not state.is_open)

    _wait(run, PHASE_ELECTIONS, has_ended)
    watch.close()
    try:
        victims = _victims(run, victim, watch.member, program)
        _hit(run, victims, fault, run.program(before.label))
        run.counts[f"event fault in phase {phase}"] += bool(watch.member)
    except Skip:
        pass
    finally:
        run.silence(set())


def _victims(run: RolloutRun, victim: str, first: str, program: Program) -> list[MemberState]:
    members = run.staying()
    match victim:
        case "leader":
            return [run.member("leader")]
        case "first":
            return [member for member in members if member.name == first]
        case "other":
            return [member for member in members if member.name != first][:1]
        case "former":
            return _outdated(run, (), program)[:1]
        case "next":
            return [member for member in members if run.installed[member.name] == program][:1]
    return members


def _hit(run: RolloutRun, victims: list[MemberState], fault: str, former: Program) -> None:
    if not victims:
        raise Skip
    place = list(run.members).index(victims[0].name)
    match fault:
        case "lose_disk":
            destroy(run, place)
        case "outage":
            faults.crash(run, place, stay_down=True)
        case "partition":
            faults.partition(run, place)
        case "former program":
            run.install(victims[:1], former)
        case _:
            getattr(faults, fault)(run, place if len(victims) == 1 else "all")


@operation(0, member=Choices.member_or_leader)
def destroy(run: RolloutRun, member: int | str = 0) -> None:
    """Like ``lose_disk``, but without a wait for the end of the rollout."""
    if any(each.is_leaving or not each.is_voter for each in run.members.values()):
        raise Skip
    run.is_changing = False  # the members know each other, and have kept their data
    faults.lose_disk(run, member)


@operation(0)
def outlast(run: RolloutRun) -> None:
    """Sell until each member with another program has compacted its log, if it may do that."""
    installer = _installer(run)
    state = run.switch_state()
    program = run.program(state.label)
    blocked = _outdated(run, (), program)
    is_complete = len(run.majority()) == len(run.members) > len(blocked) > 0
    cannot_finish = state.is_open and 2 * len(blocked) >= len(run.members)
    if cannot_finish or not (is_complete and run.setup.snapshot_entries):
        raise Skip
    installer.require_service()
    index = max(run.replica(member).status().engine.log_index for member in run.members.values())

    def long_logs() -> list[str]:
        return [member.name for member in blocked if run.snapshot_index(member) <= index]

    def sell() -> None:
        for _ in range(2 * run.setup.snapshot_entries):
            installer.require_service()

    if not run.needs_log(program):
        sell()
        with installer.passive():
            run.until(4, "blocked member keeps its log", long_logs)
        run.counts["event blocked member compacted"] += 1
        return
    # A member that falls behind the leader's log also gets a snapshot, but does not request it.
    with _spy(NativeTransferControl, "compact_with_leaders_state") as request:
        sell()
        _wait(run, COMPACTION_ELECTIONS, lambda: len(long_logs()) < len(blocked))
        if len(long_logs()) < len(blocked) and not request.called:  # it may have preceded the spy
            sell()
            _wait(run, COMPACTION_ELECTIONS, lambda: request.called)
    if request.called and len(long_logs()) < len(blocked):
        raise Violation(1, "snapshot of a state that needs its log", run.describe())
    run.counts["event blocked member kept its log"] += 1


def _spy(owner: type, name: str) -> AbstractContextManager[mock.Mock]:
    return mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


@operation(0, goes_back=[True, False])
def end_rollout(run: RolloutRun, goes_back: bool = True) -> None:
    """Say whether the operator abandons or completes the rollout when the faults have ended."""
    _installer(run).goes_back = goes_back


@operation(0)
def end_upgrade(run: RolloutRun) -> None:
    """Let the next command activate this Raftyard release, so that the group adopts its label."""
    run.upgrade.close()
    _begin_sale(run, run.member(0))


@operation(0)
def await_label(run: RolloutRun) -> None:
    """End the faults. The group must then take its label without an operator."""
    program = run.programs[0]
    _end_faults(run, program)

    def unlabelled() -> list[str]:
        replicas = run.group.replicas.items()
        return [name for name, it in replicas if it.report().label != program.label]

    with _installer(run).passive():
        run.until(4, "group takes no label", unlabelled)
    run.counts["event label adopted"] += 1
