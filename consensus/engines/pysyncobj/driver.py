"""Runs PySyncObj on the event loop.

PySyncObj's ``doTick`` commits, applies and sends, and then reads from its sockets. What it has read
takes effect in the next tick, so ticks are repeated until nothing was read. A tick follows when a
socket is ready, after a proposal, and regularly for elections and heartbeats.

A tick begins only with a synced journal, so PySyncObj commits and applies only durable entries. The
sync runs in a thread, because a slow disk must not block the event loop. Nothing else may write to
the journal meanwhile: there are no ticks, and a leader defers its frames. They are appended after
the next tick rather than before it, or a steady load would leave no moment to commit.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import secrets
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from consensus.engine import EngineHost
from consensus.engines.pysyncobj.append_entries import LogDiverged, Message
from consensus.engines.pysyncobj.config import GROUP_ID, MemberConfig, PeerNode
from consensus.engines.pysyncobj.delivery import DELIVER_QUEUE_MAX, Delivery
from consensus.engines.pysyncobj.frames import (
    Frame,
    FrameKey,
    decode_frame,
    encode_frame,
    split_proposals,
)
from consensus.engines.pysyncobj.journal import SegmentJournal
from consensus.engines.pysyncobj.leader_requests import REQUEST, RESPONSE, LeaderQuestions
from consensus.engines.pysyncobj.pending import PendingFrames
from consensus.engines.pysyncobj.plain import plain_data_only
from consensus.engines.pysyncobj.poller import EpollPoller
from consensus.engines.pysyncobj.raft import Raft, error_of
from consensus.engines.pysyncobj.serializer import Serializer
from consensus.engines.pysyncobj.snapshot_file import SNAPSHOT_NAME
from consensus.engines.pysyncobj.transport import PeerTransport
from consensus.engines.replay_cost import ReplayCost
from consensus.errors import NotLeader, OutcomeUnknown, SnapshotFailed, StorageError
from consensus.runtime.concurrency.steps import is_waiting
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.runtime.logs import get_logger
from consensus.types import Proposal

log = get_logger(__name__)

PROPOSE: Final = "raftyard_propose"
REFUSE: Final = "raftyard_refuse"

TICK_S: Final = 0.025
"""Seconds between ticks of an idle member; the precision of election and heartbeat timers."""
TICKS_PER_TURN_MAX: Final = 8
TURN_S: Final = 0.005  # time in seconds after which repeated ticks yield to other work
STALL_S: Final = 0.05
"""After so many seconds without a tick, messages are read before timers are checked."""
TICK_FAILURES_MAX: Final = 20  # number of failed ticks in a row after which the engine stops


class PySyncObjDriver:
    """Takes part in the group from construction until ``stop``.

    ``changed`` is called when the status may have changed.
    """

    def __init__(
        self,
        config: MemberConfig,
        host: EngineHost,
        directory: Path,
        journal: SegmentJournal,
        delivery: Delivery,
        changed: Callable[[], None],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._config = config
        self._host = host
        self._journal = journal
        self._delivery = delivery
        self._changed = changed
        self._member = int.from_bytes(hashlib.sha256(config.node.name.encode()).digest()[:8], "big")
        self._incarnation = secrets.randbits(64)
        self._frame_number = 0
        self._failed_ticks = 0
        self._next_tick: asyncio.Handle | None = None
        self._next_delivery: asyncio.Handle | None = None
        self._next_barrier: asyncio.Future[int] | None = None
        self._last_tick_s = self._loop.time()
        self._backlogged = False
        self._held: list[Callable[[], None]] | None = None
        self._deferred: list[Callable[[], None]] | None = None
        self._disk = ThreadPool("journal", 1)
        self._is_syncing = False
        self._sync_began_s = 0.0
        self._had_leader = False
        self._last_state: object = None
        self.running = True
        self._pending = PendingFrames(host.dropped)
        snapshot = directory / SNAPSHOT_NAME
        self.serializer = Serializer(
            snapshot,
            config,
            journal,
            delivery,
            self._pending,
            lambda: self.raft.raftLastApplied,
            ReplayCost(host, config.snapshot_entries),
        )
        self._poller = EpollPoller()
        self._readiness = self._poller.readiness(self._tick)
        transport = partial(
            PeerTransport,
            config=config,
            poller=self._poller,
            journal=journal,
            on_message=self._on_message,
            on_disconnected=self._on_disconnected,
            on_divergence=self._on_divergence,
        )
        try:
            self.raft = Raft(
                config, self._poller, journal, snapshot, self.serializer, self._on_commit, transport
            )
        except BaseException:
            self._poller.close()
            raise
        self._transport: PeerTransport = self.raft.transport
        self.leader_requests = LeaderQuestions(
            self.raft, self._transport, self.commit_barrier, 2 * config.election_max_s, host.answer
        )
        # A member without peers elects itself in the first tick.
        self.raft.reset_election_timer(config.election_max_s if config.peers else 0.0)
        self._readiness.start()
        self._timer = self._loop.call_later(TICK_S, self._on_timer)
        self._begin_sync()  # starts the thread, and ends with the first tick

    # -- ticks --------------------------------------------------------------------------------

    def tick_soon(self) -> None:
        """Tick in the next turn of the event loop."""
        if self._next_tick is None and self.running:
            self._next_tick = self._loop.call_soon(self._on_next_tick)

    def _on_next_tick(self) -> None:
        self._next_tick = None
        self._tick()

    def _on_timer(self) -> None:
        if self.running:
            self._timer = self._loop.call_later(TICK_S, self._on_timer)
            self._tick()

    def _tick(self) -> None:
        if not self.running or self._backlogged:
            return
        if self._host.is_halted():
            self._close()
            return
        now_s = self._loop.time()
        stalled, self._last_tick_s = now_s - self._last_tick_s > STALL_S, now_s
        try:
            with plain_data_only():
                if self._is_syncing:
                    self._while_syncing()
                else:
                    if stalled:
                        self._poller.poll(0.0)
                    self._repeat_ticks(until_s=now_s + TURN_S)
            self._failed_ticks = 0
        except OSError as error:
            self._fail(f"the log cannot be written: {error}")
        except Exception as error:
            self._failed_ticks += 1
            log.exception("PySyncObj failed in a tick", in_a_row=self._failed_ticks)
            if self._failed_ticks >= TICK_FAILURES_MAX:
                self._fail(f"PySyncObj keeps failing: {type(error).__name__}: {error}")
        if not self._host.is_halted():
            self._after_tick()
        if self._host.is_halted():
            self._close()

    def _repeat_ticks(self, until_s: float) -> None:
        for _ in range(TICKS_PER_TURN_MAX):
            if self.serializer.last.log_index > self.raft.raftLastApplied:
                raise OSError("a received snapshot did not replace it")  # PySyncObj logs the cause
            self._transport.joining.before_tick()
            if not self._journal.is_synced:
                self._begin_sync()
                return
            self._transport.send_held()
            if self.serializer.is_due():
                self.raft.forceLogCompaction()
            self.raft.doTick(0.0)
            self._send_deferred()
            if self._host.is_halted() or (self._journal.is_synced and not self._poller.dispatched):
                return
            if self._loop.time() > until_s:
                break
        self.tick_soon()

    def _begin_sync(self) -> None:
        self._is_syncing, self._sync_began_s = True, self._loop.time()
        self._deferred = self._deferred or []
        synced = asyncio.wrap_future(self._disk.submit(self._journal.sync))
        synced.add_done_callback(self._on_synced)

    def _while_syncing(self) -> None:
        """Leave the sockets unread at first. If the disk hangs, rely on another leader."""
        if self._loop.time() - self._sync_began_s < self._config.election_s:
            self._readiness.stop()
            return
        if self._config.peers:
            self.raft.step_down()
            self._send_deferred()
        self._readiness.start()
        self._transport.poll_without_journal()

    def _on_synced(self, synced: asyncio.Future[None]) -> None:
        self._is_syncing = False
        error = synced.exception()
        if not self.running:
            return
        if error is not None:
            self._fail(f"the log cannot be written: {error}")
            return
        # PySyncObj has heard nothing meanwhile, so that time is not the leader's silence. If it
        # counted, a slow sync would cause an election, and that another slow sync.
        waited_s = self._loop.time() - self._sync_began_s
        self.raft.postpone_election(waited_s)
        self._last_tick_s = self._loop.time()
        if not self._backlogged:
            self._readiness.start()
        self._tick()

    def _send_deferred(self) -> None:
        deferred, self._deferred = self._deferred, None
        for send in deferred or ():
            send()

    def _after_tick(self) -> None:
        self._pending.drop_before(self._journal.term_at(self.raft.raftLastApplied) or 0)
        self._deliver()
        if self._transport.can_resume and not self._is_syncing:
            self.tick_soon()
        self._schedule_first_election()
        raft = self.raft
        state = (raft.term, raft.role, raft.leader, raft.has_quorum)
        if state != self._last_state:
            self._last_state = state
            self._changed()

    def _schedule_first_election(self) -> None:
        """Elect a leader soon after a majority of a new group is connected.

        The members wait for a few heartbeats, during which an existing leader would contact them,
        instead of a whole election timeout.
        """
        if self._had_leader or self._journal.joining:
            return
        if self.raft.leader is not None:
            self._had_leader = True
        elif self._config.peers and self._config.is_majority(self._transport.connected_peers):
            self._had_leader = True
            heartbeats = 3 + 4 * secrets.randbelow(1000) / 1000
            self.raft.reset_election_timer(heartbeats * self._config.heartbeat_s)

    def compact(self) -> None:
        self.serializer.request()
        self.tick_soon()

    async def save_snapshot(self) -> None:
        """Request snapshots until one has everything that the host has applied."""
        serializer = self.serializer
        serializer.begin_save()
        while serializer.is_saving and not self._delivery.skipping:
            if serializer.failure or not self.running:
                raise SnapshotFailed(serializer.failure or "the engine was stopped")
            if not serializer.is_writing:
                self.compact()
            await asyncio.sleep(TURN_S)

    # -- committed frames ---------------------------------------------------------------------

    def _on_commit(self, text: str) -> None:
        if self._host.is_halted():
            return
        try:
            frame = decode_frame(text)
            if frame.group_id != GROUP_ID:
                raise StorageError(f"a frame of group {frame.group_id}")
            term = self._journal.term_at(self.raft.raftLastApplied + 1)
            self._delivery.add_frame(frame, term or 0)
            barrier = self._pending.committed(frame.key)
            if barrier is not None:
                self._delivery.add_barrier(barrier)
        except Exception as error:  # PySyncObj would try to apply the entry again and again
            self._fail(f"log entry {self.raft.raftLastApplied + 1} cannot be delivered: {error}")

    def _deliver(self) -> None:
        """Deliver commands for a while, and continue in a later turn if some are left."""
        if self._next_delivery is None and self._delivery.deliver():
            if is_waiting(self._delivery.step):
                self._next_delivery = self._loop.call_later(TURN_S, self._on_next_delivery)
            else:
                self._next_delivery = self._loop.call_soon(self._on_next_delivery)
        if self._delivery.waiting > DELIVER_QUEUE_MAX and not self._backlogged:
            self._backlogged = True
            self._readiness.stop()

    def _on_next_delivery(self) -> None:
        self._next_delivery = None
        if not self.running:
            return
        self._deliver()
        if self._backlogged and self._delivery.waiting < DELIVER_QUEUE_MAX // 2:
            self._backlogged = False
            self._readiness.start()
            self.tick_soon()
        if self._host.is_halted():
            self._close()

    # -- sending frames -----------------------------------------------------------------------

    def propose(self, proposals: Sequence[Proposal]) -> None:
        """Send proposals to the leader, in as few frames as possible."""
        for group in split_proposals(proposals):
            self._send_frame(group, None)

    async def commit_barrier(self) -> int:
        """Commit a frame without proposals; return the last command index delivered before it.

        All calls in one turn of the event loop share a frame.
        """
        if self._next_barrier is None:
            self._next_barrier = self._loop.create_future()
            self._loop.call_soon(self._send_barrier)
        return await asyncio.shield(self._next_barrier)

    @contextlib.contextmanager
    def holding_frames(self) -> Iterator[None]:
        """Append nothing during a transfer of leadership, for at most an election timeout.

        Otherwise the target's log would be behind again when it campaigns (thesis, section 3.10).
        """
        self._held = self._held or []
        if self._deferred:  # these would otherwise arrive after the sync, behind later frames
            self._held += self._deferred
            self._deferred.clear()
        timer = self._loop.call_later(self._config.election_max_s, self._release_frames)
        try:
            yield
        finally:
            timer.cancel()
            self._release_frames()

    def _release_frames(self) -> None:
        held, self._held = self._held, None
        for send in held or ():
            send()

    def _send_barrier(self) -> None:
        barrier, self._next_barrier = self._next_barrier, None
        self._send_frame((), barrier)

    def _send_frame(
        self, proposals: tuple[Proposal, ...], barrier: asyncio.Future[int] | None
    ) -> None:
        """Send a frame to the leader, once."""
        if self._held is not None:
            self._held.append(partial(self._send_frame, proposals, barrier))
            return
        # A deposed leader may still have deferred frames, which this one must not overtake.
        if self._deferred is not None and (self.raft.is_leader or self._deferred):
            self._deferred.append(partial(self._send_frame, proposals, barrier))
            return
        self._frame_number += 1
        key = FrameKey(self._member, self._incarnation, self._frame_number)
        raft = self.raft
        self._pending.add(key, raft.term, proposals, barrier)
        leader = raft.leader
        if leader is None or not self.running:
            self._pending.fail(key, NotLeader(None))
            return
        text = encode_frame(Frame(key, GROUP_ID, proposals))
        if raft.is_leader:
            self._append(text, lambda reason: self._pending.fail(key, error_of(reason)))
        elif self._transport.is_connected(leader):
            self._transport.send(
                leader, {"type": PROPOSE, "term": raft.term, "number": key.number, "frame": text}
            )
        else:
            self._pending.fail(key, NotLeader(None, f"no link to the leader {leader.name}"))

    def _append(self, text: str, failed: Callable[[int], None]) -> None:
        try:
            self.raft.append(text, failed)
        except OSError as error:
            self._fail(f"the log cannot be written: {error}")
        self.tick_soon()  # to sync while the followers do

    # -- events of the transport --------------------------------------------------------------

    def _on_message(self, node: PeerNode, message: Message) -> None:
        kind = message["type"]
        if kind == PROPOSE and self._held is not None:
            self._held.append(partial(self._on_message, node, message))
        elif kind == PROPOSE and self._deferred is not None and self.raft.is_leader:
            self._deferred.append(partial(self._on_message, node, message))
        elif kind == PROPOSE and self.running:
            if self.raft.is_leader and self.raft.term == message["term"]:
                self._append(message["frame"], lambda _reason: None)
            else:
                self._transport.send(node, {"type": REFUSE, "number": message["number"]})
        elif kind == REFUSE:
            key = FrameKey(self._member, self._incarnation, message["number"])
            self._pending.fail(key, NotLeader(None))
        elif kind == REQUEST:
            self.leader_requests.on_request(node, message)
        elif kind == RESPONSE:
            self.leader_requests.on_response(message)

    def _on_disconnected(self, node: PeerNode) -> None:
        self.serializer.cancel_sending(node)
        self.leader_requests.on_disconnected(node)

    def _on_divergence(self, error: LogDiverged) -> None:
        self._fail(
            f"{error}: the group has lost acknowledged commands. Remove this member's data and let "
            "it join again"
        )

    # -- status -------------------------------------------------------------------------------

    @property
    def committed_index(self) -> int:
        """Index of the last command known to be committed."""
        return max(self._delivery.index, self._delivery.delivered_index)

    @property
    def log_index(self) -> int:
        """Index of the last command that is committed, or was in the log at the start."""
        return max(self.committed_index, self._delivery.logged_index)

    def details(self) -> dict[str, int]:
        """Return figures about the log and the connections, for status displays."""
        return {
            "raft_commit_index": int(self.raft.raftCommitIndex),
            "raft_applied_index": int(self.raft.raftLastApplied),
            "log_entries": len(self._journal),
            "log_bytes": self._journal.bytes,
            "snapshot_index": self.serializer.last.command_index,
            "waiting_to_apply": self._delivery.waiting,
            "linked_peers": self._transport.connected_peers,
        }

    # -- stopping -----------------------------------------------------------------------------

    def forked(self) -> None:
        """Stop in a forked child, without an effect on the parent's files and connections."""
        self.running = False

    def _fail(self, reason: str) -> None:
        """Halt the host, and leave the group in the next tick."""
        self._host.halt(reason)
        self.tick_soon()

    def _close(self) -> None:
        if not self.running:
            return
        self.running = False
        self._send_deferred()
        self._release_frames()
        self._timer.cancel()
        for handle in (self._next_tick, self._next_delivery):
            if handle is not None:
                handle.cancel()
        self._readiness.stop()
        self._transport.destroy()
        self._journal_closed = self._disk.submit(self._journal._destroy)  # after a running sync
        self._disk.close()
        self._poller.close()
        self._pending.fail_all(OutcomeUnknown("the engine was stopped"))
        self._changed()

    async def stop(self) -> None:
        self._close()
        await self.leader_requests.close()
        await self.serializer.close()
        self._delivery.close()
        with contextlib.suppress(OSError):  # nothing that was acknowledged depends on it
            await asyncio.shield(asyncio.wrap_future(self._journal_closed))
