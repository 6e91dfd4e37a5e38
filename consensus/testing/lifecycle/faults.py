"""The operations of hosts and networks: stops, crashes, power loss, disk faults and bad links."""

from __future__ import annotations

from typing import Final

from consensus.member.durable import CHECKPOINT_FILE
from consensus.testing import disks
from consensus.testing.lifecycle.registry import Choices, operation
from consensus.testing.lifecycle.run import TOLERATED_DELAY, MemberState, Run, Skip
from consensus.testing.lifecycle.timers import next_timer_ms

_DOWN: Final = [False, False, True]


def _members(choices: Choices) -> int | str:
    return "all" if choices.random.random() < 0.15 else choices.member_or_leader()


def _chosen(run: Run, member: int | str) -> list[MemberState]:
    if member == "all":
        return [each for each in run.members.values() if not each.has_lost_disk]
    run.replica(chosen := run.member(member))
    return [chosen]


def _restart(run: Run, members: list[MemberState], fault: str, stay_down: bool) -> None:
    for member in members:
        if stay_down and len(members) == 1:
            run.faults[member.name] = fault
        else:
            run.start(member)


@operation(2, member=_members, stay_down=_DOWN)
def stop(run: Run, member: int | str = 0, stay_down: bool = False) -> None:
    """Shut down one member, or "all" members, cleanly, and restart them."""
    members = _chosen(run, member)
    run.group.stop(*(each.name for each in members))
    _restart(run, members, "stop", stay_down)


@operation(2, member=_members, stay_down=_DOWN)
def crash(run: Run, member: int | str = 0, stay_down: bool = False) -> None:
    """Like ``stop``, but without writing a snapshot at shutdown."""
    members = _chosen(run, member)
    run.group.stop(*(each.name for each in members), crash=True)
    _restart(run, members, "crash", stay_down)


@operation(2, member=_members, stay_down=_DOWN)
def lose_power(run: Run, member: int | str = 0, stay_down: bool = False) -> None:
    """Like ``crash``, but also discard the data that was not synced to disk."""
    if not disks.IS_SUPPORTED:
        raise Skip
    members = _chosen(run, member)
    run.group.lose_power(*(each.name for each in members))
    _restart(run, members, "lose_power", stay_down)


@operation(10)
def start(run: Run) -> None:
    """Start a member that is down."""
    for member in run.members.values():
        if member.name not in run.group.replicas and not member.has_lost_disk:
            return run.start(member)
    raise Skip


@operation(2.5, member=Choices.member_or_leader, size=[1, 1, 2])
def partition(run: Run, member: int | str = 0, size: int = 1) -> None:
    """Separate some members from the others."""
    names = list(run.members)
    if size >= len(names):
        raise Skip
    place = names.index(run.member(member).name)
    run.group.partition(*(names[place:] + names)[:size])
    run.faults[""] = "partition"


@operation(
    2,
    member=Choices.member_or_leader,
    direction=["to", "from"],
    peer=[None, None, 0, 1],
)
def silence(
    run: Run, member: int | str = 0, direction: str = "to", peer: int | None = None
) -> None:
    """Block all traffic "to" or "from" a member, while its connections stay open.

    With ``peer``, that affects only its link to one of the other members.
    """
    name = run.member(member).name
    if not (others := [each for each in run.members if each != name]):
        raise Skip
    if peer is not None:
        others = [others[peer % len(others)]]
    run.silence({(other, name) if direction == "to" else (name, other) for other in others})
    run.faults[""] = "silence"


@operation(1, member=Choices.member_or_leader, share=[0.02, 0.04, 0.1, 0.6])
def slow_link(run: Run, member: int | str = 0, share: float = 0.04) -> None:
    """Delay the traffic to and from a member by a fraction of the election timeout."""
    run.delay(run.member(member).name, share)


@operation(12)
def heal(run: Run) -> None:
    """End ``partition`` and ``silence``, or else any delays that keep a member from working."""
    if "" in run.faults:
        run.heal()
        return
    if not (slow := [name for name, share in run.delays.items() if share > TOLERATED_DELAY]):
        raise Skip
    for name in slow:
        run.delay(name, 0)


@operation(1, member=lambda choices: choices.random.choice([0, choices.member()]))
def lose_disk(run: Run, member: int = 0) -> None:
    """Start a member with an empty directory and its old arguments. ``settle`` removes it.

    The others can only recognize the loss if they have met the member, and they must be a majority
    with their data. So changes of the members end first.
    """
    if sum(not each.is_leaving for each in run.members.values()) < 3:
        raise Skip
    if run.is_changing or any(each.is_leaving for each in run.members.values()):
        run.settle()
    chosen = run.member(member)
    live = [name for name in run.members if name != chosen.name and run.group.is_live(name)]
    if not live:
        raise Skip  # a member with ``join`` would wait for them in its start
    if sum(not each.learner for each in run.group.replicas[live[0]].status().engine.members) < 3:
        raise Skip  # the member from ``add_absent`` stays a learner
    chosen.has_lost_disk = True
    run.group.lose_disk(chosen.name)
    run.start(chosen)
    run.faults[chosen.name] = "lose_disk"


@operation(1, member=Choices.member)
def damage_state(run: Run, member: int = 0) -> None:
    """Stop a member, corrupt a byte in its snapshots and its checkpoint, and start it again.

    Two other members must have their state. So changes of the members end first.
    """
    if sum(not each.is_leaving for each in run.members.values()) < 3:
        raise Skip
    if run.is_changing or any(each.is_leaving for each in run.members.values()):
        run.settle()
    chosen = run.member(member)
    directory = run.replica(chosen).directory
    run.group.stop(chosen.name)
    for path in [*directory.glob("snap/*.snap"), *directory.glob(CHECKPOINT_FILE)]:
        data = bytearray(path.read_bytes())
        data[-1] ^= 1
        path.write_bytes(data)
    chosen.was_rebuilt = run.is_changing = True
    run.start(chosen)


@operation(1.5, seconds=[1, 2, 5])
def advance_clock(run: Run, seconds: float = 1) -> None:
    """Advance the group's clock, so that leases expire and the members compare their states."""
    run.timeline.advance(seconds)


@operation(20, speed=[1, 1, 5])
def let_time_flow(run: Run, speed: float = 1) -> None:
    """Keep the group's clock running during the other steps, at ``speed`` times real time."""
    if run.timeline.is_flowing:
        raise Skip
    run.timeline.flow(speed)


@operation(2, member=Choices.member)
def reach_timer(run: Run, member: int = 0) -> None:
    """Advance the group's clock to a member's next pending timer."""
    due_ms = run.replica(run.member(member))._run(next_timer_ms)
    if due_ms is None or not run.timeline.can_reach(due_ms):
        raise Skip
    run.timeline.advance_to(due_ms)


@operation(0.7)
def settle(run: Run) -> None:
    """End all faults, and wait for all members."""
    run.settle()
