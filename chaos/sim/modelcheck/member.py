"""One member in the model checker: a real Raft core, its disk, and the effect of one event.

The effect is a function of the member's state and the event, so the search computes it once: a
million states share some ten thousand steps. The disk has exactly what a ``Ready`` asked to be
synced. An event can end in a crash before the sync; then only messages that do not depend on the
sync have left. With slow disks, each sync is an event of its own, and any others may come first.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import attrs

from chaos.sim.audit import candidate_of, check_vote_durable
from chaos.sim.invariants import Violation, require
from chaos.sim.modelcheck.canonical import canonical, clone
from consensus.errors import NotLeader, ProposalDropped
from consensus.raft.config import CoreConfig
from consensus.raft.core import Core
from consensus.raft.log import RaftLog
from consensus.raft.messages import AnyMessage, AppendEntriesResponse, LogEntry, SnapshotMeta
from consensus.raft.ready import HardState, Ready
from consensus.types import NodeId, Role

ELECTION_TIMEOUT_TICKS: Final = 2
READIES_MAX: Final = 50
"""More ``Ready`` objects after one event indicate an endless loop."""
FORWARDED_REQUEST: Final = 1
"""The id of all forwarded requests: a second one is a repetition."""
_IGNORED_FIELDS: Final = frozenset({"config", "prng", "_ready_number", "recent_last_indexes"})
"""Fields of a core that are the same in every state, only count, or affect no modelled event."""

Disk = tuple[HardState, tuple[LogEntry, ...]]


class _ShortestTimeout:
    """Replaces the random election timeout: members may campaign one tick after the least one."""

    def randrange(self, stop: int) -> int:
        """Return a delay of one tick, so that a member can vote before it campaigns."""
        return min(1, stop - 1)


_PRNG: Any = _ShortestTimeout()


@attrs.frozen(slots=True, eq=False)
class MemberState:
    """An immutable state of a member: its core, its disk, its writes in flight, and their key."""

    core: Core
    disk: Disk
    key: Any
    unsynced: tuple[Ready, ...] = ()


@attrs.frozen(slots=True)
class Step:
    """The effect of an event: the next state, sent messages, and the indexes of confirmed reads."""

    state: MemberState
    sent: tuple[AnyMessage, ...]
    reads: tuple[int, ...]


def start(name: NodeId, base: SnapshotMeta, disk: Disk, *, pre_vote: bool) -> MemberState:
    config = CoreConfig(
        node_id=name,
        election_timeout_ticks=ELECTION_TIMEOUT_TICKS,
        heartbeat_ticks=1,
        pre_vote=pre_vote,
        inflight_messages_max=2,
    )
    hard_state, entries = disk
    return _state_of(Core(config, RaftLog(base, entries), hard_state, _PRNG), disk)


def _state_of(core: Core, disk: Disk, unsynced: Sequence[Ready] = ()) -> MemberState:
    """Reset the core's counters of time, which only matter up to a limit, and freeze its state."""
    core.now_ticks = min(core.now_ticks, ELECTION_TIMEOUT_TICKS)
    numbers = {ready.number: number for number, ready in enumerate(unsynced, 1)}
    core._ready_number = len(numbers)
    for write in core.writes:
        write.number, write.began_tick = numbers[write.number], 0
    writes = tuple(
        attrs.evolve(ready, number=numbers[ready.number], messages=(), committed=(), reads=())
        for ready in unsynced
    )
    fields = {name: value for name, value in vars(core).items() if name not in _IGNORED_FIELDS}
    return MemberState(core, disk, canonical((fields, disk, writes)), writes)


def run_event(
    before: MemberState,
    base: SnapshotMeta,
    kind: str,
    message: AnyMessage | None,
    *,
    crash: bool,
    slow_disk: bool = False,
) -> Step:
    """Return the effect of a "tick", "deliver", "propose", "forward", "read", "sync" or "crash".

    With ``crash`` the member crashes before it syncs what the event made it write. With
    ``slow_disk`` its writes stay in flight, and each "sync" finishes the oldest one.

    Raises:
        Violation: the member sends what is not on its disk, or its term, vote, commit index or (as
            a leader) log goes back.
    """
    config = before.core.config
    name = config.node_id
    disk = before.disk
    if kind == "crash":
        return Step(start(name, base, disk, pre_vote=config.pre_vote), (), ())
    core = _copy(before.core)
    _handle(core, kind, message)
    sent: list[AnyMessage] = []
    reads: list[int] = []
    unsynced = list(before.unsynced)
    may_sync = kind == "sync"
    for _ in range(READIES_MAX):
        while unsynced and (may_sync or not slow_disk or not unsynced[0].must_sync):
            oldest, may_sync = unsynced.pop(0), False
            disk = _sync(disk, oldest)
            if oldest.must_sync:
                core.persisted(oldest.number)
            _send(name, oldest.messages_after_persist, disk, sent)
        if not core.has_ready:
            _check_monotonic(before.core, core)
            _check_persisted(core, disk)
            return Step(_state_of(core, disk, unsynced), tuple(sent), tuple(reads))
        ready = core.take_ready()
        _send(name, ready.messages, disk, sent)
        if crash and ready.must_sync:
            return Step(start(name, base, disk, pre_vote=config.pre_vote), tuple(sent), ())
        if ready.must_sync or ready.messages_after_persist:
            unsynced.append(ready)
        if ready.committed:
            core.applied(ready.committed[-1].index)
        reads.extend(read.index for read in ready.reads if read.index is not None)
    raise Violation(f"{name} is in an endless loop after {kind}")


def _copy(core: Core) -> Core:
    copy = Core.__new__(Core)
    for name, value in vars(core).items():
        setattr(copy, name, value if name in _IGNORED_FIELDS else clone(value))
    return copy


def _handle(core: Core, kind: str, message: AnyMessage | None) -> None:
    if message is not None:
        core.step(message)
    elif kind == "propose":
        try:
            core.propose([b"%d" % core.term])
        except NotLeader, ProposalDropped:
            return
    elif kind == "forward":
        core.forward(FORWARDED_REQUEST, [b"%d" % core.term])
    elif kind == "read":
        core.read_index(0)
    elif kind == "tick":
        core.tick()
        if not core.is_leader and core.election_elapsed == 1:
            core.tick()  # a follower does nothing at the first tick


def _sync(disk: Disk, ready: Ready) -> Disk:
    """Return the disk after a ``Ready`` is synced. A commit index alone is not."""
    hard_state, entries = disk
    if ready.entries:
        kept = [entry for entry in entries if entry.index < ready.entries[0].index]
        entries = (*kept, *ready.entries)
    if ready.must_sync and ready.hard_state is not None:
        hard_state = ready.hard_state
    return hard_state, entries


def _send(
    name: NodeId, messages: tuple[AnyMessage, ...], disk: Disk, sent: list[AnyMessage]
) -> None:
    """Send messages; acknowledged entries and votes in them must be on the disk."""
    hard_state, entries = disk
    for message in messages:
        candidate = candidate_of(message)
        if candidate is not None:
            check_vote_durable(name, hard_state, message.term, candidate)
        elif isinstance(message, AppendEntriesResponse) and message.success:
            require(
                message.match_index <= (entries[-1].index if entries else 0),
                f"{name} acknowledges entry {message.match_index}, which is not on its disk",
            )
        sent.append(message)


def _check_persisted(core: Core, disk: Disk) -> None:
    index = max(core.log.persisted_index, core.applied_index)
    require(
        tuple(core.log.slice(1, index + 1)) == disk[1][:index],
        f"{core.node_id} has applied or counts entries up to {index}, which are not on its disk",
    )


def _check_monotonic(before: Core, core: Core) -> None:
    name = core.node_id
    require(core.term >= before.term, f"{name} went back from term {before.term} to {core.term}")
    if core.term == before.term and before.voted_for is not None:
        require(
            core.voted_for == before.voted_for,
            f"{name} voted in term {core.term} for {before.voted_for} and for {core.voted_for}",
        )
    require(
        core.commit_index >= before.commit_index,
        f"{name} moved its commit index from {before.commit_index} to {core.commit_index}",
    )
    if core.term == before.term and before.role is Role.LEADER is core.role:
        require(
            core.log.has(before.log.last_index, before.log.last_term),
            f"leader append-only: {name} changed its own entry at {before.log.last_index}",
        )
