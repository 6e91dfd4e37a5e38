"""Adapts PySyncObj's ``SyncObj`` to the event loop and to this engine's log and snapshots.

All uses of PySyncObj's private attributes are in this module; its version is pinned.
"""

from __future__ import annotations

import os
import socket
import struct
import zlib
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

from pysyncobj import (
    FAIL_REASON,
    SyncObj,
    SyncObjConf,
    replicated,
    syncobj,
    tcp_connection,
)

from consensus.engines.pysyncobj.config import MemberConfig, PeerNode
from consensus.engines.pysyncobj.frames import COMMAND_BYTES_MAX
from consensus.engines.pysyncobj.journal import SegmentJournal
from consensus.engines.pysyncobj.poller import EpollPoller
from consensus.engines.pysyncobj.serializer import Serializer
from consensus.errors import ConsensusError, NotLeader, OutcomeUnknown, ProposalDropped
from consensus.runtime.net.addresses import split_address
from consensus.runtime.net.sockets import UNSPECIFIED
from consensus.types import Role

NEVER: Final = 1 << 60
ENTRIES_MESSAGE_BYTES: Final = 4 * COMMAND_BYTES_MAX
"""PySyncObj splits larger entries, incorrectly. No entry is larger."""

SOCKET_BUFFER_BYTES: Final = 1024 * 1024
RECEIVE_BYTES: Final = 256 * 1024
CONNECTION_RETRY_S: Final = 0.1
STEP_DOWN_FACTOR: Final = 2.0
"""A leader without answers from a quorum steps down after this many longest election timeouts."""


def _accepting_instances(kind: type, create: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Extend a factory of PySyncObj, which takes a name, to return an object of ``kind`` as is."""
    return lambda value: value if isinstance(value, kind) else create(value)


class StoredZlib:
    """Replaces ``zlib`` for PySyncObj's messages, and stores them uncompressed.

    Compressing a command of 1.5 MB takes 60 ms for each peer, storing it 1.5 ms. Every zlib can
    read stored blocks (RFC 1950; RFC 1951, section 3.2.4).
    """

    BLOCK_BYTES_MAX: Final = 0xFFFF

    decompress = staticmethod(zlib.decompress)

    @classmethod
    def compress(cls, data: bytes, _level: int = 0) -> bytes:
        size = len(data)
        if size > cls.BLOCK_BYTES_MAX:
            return zlib.compress(data, 0)
        head = struct.pack("<BBBHH", 0x78, 0x01, 1, size, size ^ 0xFFFF)
        return head + data + struct.pack(">I", zlib.adler32(data))


syncobj.createPoller = _accepting_instances(EpollPoller, syncobj.createPoller)
syncobj.createJournal = _accepting_instances(SegmentJournal, syncobj.createJournal)
tcp_connection.zlib = StoredZlib


def _bind_address(listen: str) -> str:
    """Return an address in PySyncObj's form: without brackets, and :: for all addresses."""
    host, port = split_address(listen, listen=True)
    if host in UNSPECIFIED:
        host = "::" if socket.has_dualstack_ipv6() else "0.0.0.0"
    return f"{host}:{port}"


def _settings(
    config: MemberConfig, poller: EpollPoller, journal: SegmentJournal, snapshot: Path
) -> SyncObjConf:
    return SyncObjConf(
        autoTick=False,
        appendEntriesUseBatch=False,  # batches wait for the next heartbeat
        commandsWaitLeader=False,
        commandsQueueSize=0,  # unlimited; ``append`` empties the queue at once
        dynamicMembershipChange=False,
        raftMinTimeout=config.election_s,
        raftMaxTimeout=config.election_max_s,
        appendEntriesPeriod=config.heartbeat_s,
        leaderFallbackTimeout=STEP_DOWN_FACTOR * config.election_max_s,
        connectionTimeout=STEP_DOWN_FACTOR * config.election_max_s,
        connectionRetryTime=min(CONNECTION_RETRY_S, config.heartbeat_s),
        bindAddress=_bind_address(config.listen),
        maxBindRetries=1,
        appendEntriesBatchSizeBytes=ENTRIES_MESSAGE_BYTES,
        sendBufferSize=SOCKET_BUFFER_BYTES,
        recvBufferSize=RECEIVE_BYTES,
        logCompactionMinEntries=NEVER,  # only ``forceLogCompaction`` causes snapshots
        logCompactionMinTime=NEVER,
        useFork=False,
        fullDumpFile=str(snapshot),
        serializer=_unused,  # ``Serializer`` replaces the object that would call them
        deserializer=_unused,
        pollerType=poller,
        journalFile=journal,
        password=config.password,
    )


def _unused(*_arguments: Any) -> Any:
    raise AssertionError("PySyncObj's own serializer is not used")


def error_of(reason: int) -> ConsensusError:
    """Return the error for a proposal that PySyncObj failed with ``reason``."""
    if reason in (FAIL_REASON.LEADER_CHANGED, FAIL_REASON.UNKNOWN_OUTCOME):
        return OutcomeUnknown("the leader changed while the command was under way")
    if reason in (FAIL_REASON.MISSING_LEADER, FAIL_REASON.NOT_LEADER):
        return NotLeader(None)
    return ProposalDropped("another leader's command took its place in the log")


class Raft(SyncObj):  # type: ignore[misc]
    """PySyncObj's Raft implementation, called from one event loop.

    Args:
        deliver: called with each committed frame. It must not raise: PySyncObj would repeat it.
        transport: called with this object, this member and its peers; returns the transport.
    """

    def __init__(
        self,
        config: MemberConfig,
        poller: EpollPoller,
        journal: SegmentJournal,
        snapshot: Path,
        serializer: Serializer,
        deliver: Callable[[str], None],
        transport: Callable[..., Any],
    ) -> None:
        self._deliver = deliver
        self._config = config
        super().__init__(
            config.node,
            list(config.peers),
            _settings(config, poller, journal, snapshot),
            transportClass=transport,
        )
        self._SyncObj__serializer = serializer
        # PySyncObj uses a pipe to wake the poller from other threads. There are none.
        notifier: Any = self._SyncObj__pipeNotifier  # type: ignore[has-type]
        self._SyncObj__pipeNotifier = SimpleNamespace(notify=lambda: None)
        poller.unsubscribe(notifier._PipeNotifier__pipeR)
        os.close(notifier._PipeNotifier__pipeR)
        os.close(notifier._PipeNotifier__pipeW)

    # -- state --------------------------------------------------------------------------------

    @property
    def transport(self) -> Any:
        return self._SyncObj__transport

    @property
    def term(self) -> int:
        return int(self.raftCurrentTerm)

    @property
    def is_leader(self) -> bool:
        return bool(self._isLeader())

    @property
    def role(self) -> Role:
        if self.is_leader:
            return Role.LEADER
        is_candidate = self._SyncObj__raftState == syncobj._RAFT_STATE.CANDIDATE
        return Role.CANDIDATE if is_candidate else Role.FOLLOWER

    @property
    def leader(self) -> PeerNode | None:
        """The leader; None if it has been silent for the longest election timeout."""
        leader: PeerNode | None = self._getLeader()
        silent_s = self.now_s() - self.transport.leader_contact_s
        return leader if self.is_leader or silent_s <= self._config.election_max_s else None

    @property
    def has_quorum(self) -> bool:
        """Whether this member is connected to the leader, or as leader gets answers of a majority.

        PySyncObj itself counts peers that are connected but do not answer.
        """
        if not self.is_leader:
            leader = self.leader
            return leader is not None and self.transport.is_connected(leader)
        since_s = self.now_s() - self._config.election_max_s
        answers = sum(1 for at_s in self._SyncObj__lastResponseTime.values() if at_s > since_s)
        return self._config.is_majority(answers)

    @staticmethod
    def now_s() -> float:
        """Return PySyncObj's monotonic clock, in seconds."""
        return float(syncobj.monotonicTime())

    # -- operations ---------------------------------------------------------------------------

    @replicated  # type: ignore[untyped-decorator]
    def apply_frame(self, text: str) -> None:
        """Append a frame to the log. PySyncObj calls this function again when it is committed."""
        self._deliver(text)

    def append(self, text: str, failed: Callable[[int], None]) -> None:
        """Append a frame and send it; ``failed`` gets PySyncObj's reason if it is discarded."""

        def on_result(_result: Any, reason: int) -> None:
            if reason != FAIL_REASON.SUCCESS:
                failed(reason)

        self.apply_frame(text, callback=on_result)
        self._checkCommandsToApply()

    def request_heartbeat(self) -> None:
        """Send AppendEntries to all followers in the next tick."""
        self._SyncObj__newAppendEntriesTime = 0

    def next_index(self, node: PeerNode) -> int:
        """Return the index of the next entry to send to a follower."""
        return int(self._SyncObj__raftNextIndex.get(node, 0))

    def set_next_index(self, node: PeerNode, index: int) -> None:
        self._SyncObj__raftNextIndex[node] = index

    def use_up_vote(self, term: int) -> None:
        """Enter ``term`` as if this member had voted for itself."""
        self._SyncObj__setCurrentTerm(term, self._config.node.id)

    def step_down(self) -> None:
        """Become a follower, if this member leads or campaigns."""
        if self.role is not Role.FOLLOWER:
            self._SyncObj__raftState = syncobj._RAFT_STATE.FOLLOWER
            self.set_leader(None)

    def set_leader(self, node: PeerNode | None) -> None:
        """Choose the receiver of this member's requests, without entering its term."""
        self._SyncObj__raftLeader = node

    def postpone_election(self, delay_s: float) -> None:
        self._SyncObj__raftElectionDeadline += delay_s

    def reset_election_timer(self, timeout_s: float) -> None:
        """Start an election after ``timeout_s`` seconds without a leader."""
        self._SyncObj__raftElectionDeadline: float = self.now_s() + timeout_s
