"""Checks of the bytes on members' disks, and across their logs.

The reader shares only the checksum with the write-ahead log. It reads what is durable, which is
what a crash at this moment would leave in the worst case.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping, Sequence
from itertools import combinations
from typing import Final

import attrs

from chaos.sim.disk import SimFileSystem
from chaos.sim.invariants import InvariantChecker, Violation, Vote
from consensus.raft.core import Core
from consensus.raft.log import RaftLog
from consensus.raft.messages import (
    AnyMessage,
    AppendEntriesResponse,
    LogEntry,
    RequestVote,
    RequestVoteResponse,
)
from consensus.raft.ready import HardState
from consensus.runtime.checksums import crc32c
from consensus.types import NodeId

BLOCK_BYTES: Final = 4096
RECORDS_START: Final = BLOCK_BYTES
AUDIT_EVERY: Final = 8
"""One acknowledgement, or commit of a leader, in this many is compared with the disks."""

_HEADER: Final = struct.Struct("<IIB")
_ENTRY: Final = struct.Struct("<QQB")
_PAIR: Final = struct.Struct("<QQ")
_TRIPLE: Final = struct.Struct("<QQQ")
_KIND_ENTRY, _KIND_HARD_STATE, _KIND_BASE, _KIND_REPAIRING, _KIND_MARK = 1, 2, 3, 4, 5


@attrs.define(slots=True)
class DurableLog:
    """A log as read from disk: the last vote, the base index, and the entries by index."""

    vote: Vote = attrs.field(factory=lambda: Vote(0, None))
    base_index: int = 0
    entries: dict[int, tuple[int, bytes]] = attrs.field(factory=dict)
    last_index: int = 0


def entry_record(entry: LogEntry) -> bytes:
    """Encode an entry as the write-ahead log does."""
    body = _ENTRY.pack(entry.index, entry.term, entry.kind) + entry.data
    rest = struct.pack("<IB", len(body), _KIND_ENTRY) + body
    return struct.pack("<I", crc32c(rest)) + rest


def contains(files: SimFileSystem, entry: LogEntry) -> bool:
    """Return whether an entry is durable; the newest segment is searched first."""
    record = entry_record(entry)
    return any(record in content.durable for content in reversed(files.durable_contents()))


def read_log(files: SimFileSystem) -> DurableLog:
    """Read a log up to its first incomplete record."""
    found = DurableLog()
    for content in files.durable_contents():
        for kind, body in _records(content.durable):
            if kind in (_KIND_HARD_STATE, _KIND_REPAIRING):
                found.vote = _vote(kind, body)
            elif kind == _KIND_ENTRY:
                index, term, _ = _ENTRY.unpack_from(body)
                for stale in range(index, found.last_index + 1):
                    found.entries.pop(stale, None)
                found.entries[index] = (term, body[_ENTRY.size :])
                found.last_index = index
            elif kind == _KIND_BASE:
                _rebase(found, *_PAIR.unpack_from(body))
    return found


def _rebase(found: DurableLog, index: int, term: int) -> None:
    first = min(found.entries, default=found.base_index + 1)
    if index < max(found.base_index, first - 1):
        return  # segments were released: the remaining ones may begin after this older base
    before = found.entries.get(index)
    joins = before[0] == term if before else index == first - 1
    found.entries = {at: entry for at, entry in found.entries.items() if joins and at > index}
    found.base_index = index
    found.last_index = max(found.entries, default=index)


def _vote(kind: int, body: bytes) -> Vote:
    numbers = _TRIPLE if kind == _KIND_REPAIRING else _PAIR
    return Vote(numbers.unpack_from(body)[0], body[numbers.size :].decode() or None)


def _records(data: bytearray) -> list[tuple[int, bytes]]:
    found = []
    offset = RECORDS_START
    while (offset := _skip_mark(data, offset)) + _HEADER.size <= len(data):
        checksum, length, kind = _HEADER.unpack_from(data, offset)
        end = offset + _HEADER.size + length
        if not kind or end > len(data):
            break
        if crc32c(bytes(data[offset + 4 : end])) != checksum:
            break
        found.append((kind, bytes(data[offset + _HEADER.size : end])))
        offset = end
    return found


def _skip_mark(data: bytearray, offset: int) -> int:
    """Return where the next record begins: after a mark, if a batch ends at ``offset``."""
    block = -(-offset // BLOCK_BYTES) * BLOCK_BYTES
    end = block + _HEADER.size + _PAIR.size
    if end > len(data) or _HEADER.unpack_from(data, block)[2] != _KIND_MARK:
        return offset
    return end if _PAIR.unpack_from(data, block + _HEADER.size)[1] == offset else offset


@attrs.define(slots=True)
class Auditor:
    """Checks that the votes and acknowledgements of one member are durable."""

    _node: NodeId
    _files: SimFileSystem
    _invariants: InvariantChecker
    _promises: int = 0

    def check_message(self, message: AnyMessage, core: Core | None) -> None:
        """Check a message before it is sent: acknowledged entries and votes must be durable."""
        candidate = candidate_of(message)
        if candidate is not None:
            self._invariants.check_vote(self._node, message.term, candidate)
            check_vote_durable(self._node, read_log(self._files).vote, message.term, candidate)
        elif (
            isinstance(message, AppendEntriesResponse)
            and message.success
            and self._is_sampled()
            and core is not None
            and message.term == core.term  # a later leader may have replaced the entry
        ):
            check_acknowledged(self._node, core, self._files, message.match_index)

    def check_commit(self, core: Core, disks: Mapping[NodeId, SimFileSystem]) -> None:
        if self._is_sampled():
            check_committed(self._node, core, disks)

    def _is_sampled(self) -> bool:
        self._promises += 1
        return self._promises % AUDIT_EVERY == 0


def check_acknowledged(node: NodeId, core: Core, files: SimFileSystem, index: int) -> None:
    if index > core.log.snapshot.index and not contains(files, core.log.entry(index)):
        raise Violation(f"{node} acknowledges entry {index}, which is not on its disk")


def candidate_of(message: AnyMessage) -> NodeId | None:
    """Return the candidate that a message votes for; None if it is no vote."""
    if isinstance(message, RequestVote):
        return message.sender
    if isinstance(message, RequestVoteResponse) and message.granted:
        return message.receiver
    return None


def check_vote_durable(node: NodeId, vote: Vote | HardState, term: int, candidate: NodeId) -> None:
    """Check a vote that is sent against the one on disk."""
    if vote.term < term or (vote.term == term and vote.voted_for != candidate):
        raise Violation(
            f"{node} votes for {candidate} in term {term}; its disk has term {vote.term}, "
            f"vote for {vote.voted_for}"
        )


def check_committed(leader: NodeId, core: Core, disks: Mapping[NodeId, SimFileSystem]) -> None:
    """Check that a leader's last committed entry is on the disks of all required majorities.

    ``disks`` has the members whose logs begin before the entry and are not damaged; the others
    count as having it.
    """
    if core.commit_index <= core.log.snapshot.index:
        return
    entry = core.log.entry(core.commit_index)
    lacking = {name for name, files in disks.items() if not contains(files, entry)}
    configuration = core.configuration
    for voters in (configuration.voters, configuration.voters_outgoing):
        having = sum(voter not in lacking for voter in voters)
        if voters and having <= len(voters) // 2:
            raise Violation(
                f"{leader} committed entry {entry.index} of term {entry.term}, which is not on the "
                f"disks of {', '.join(sorted(lacking))}: no majority of {', '.join(voters)} has it"
            )


def check_log_matching(logs: Sequence[tuple[NodeId, RaftLog]], tail: int | None = None) -> None:
    """Check log matching: logs that agree on an index and term agree on everything before it.

    ``tail`` limits the check to so many of the last entries.
    """
    for (one, log), (other, other_log) in combinations(logs, 2):
        first = max(log.first_index, other_log.first_index)
        last = min(log.last_index, other_log.last_index)
        if tail is not None:
            first = max(first, last - tail)
        while last >= first and log.term_at(last) != other_log.term_at(last):
            last -= 1
        for index in range(first, last + 1):
            if log.entry(index) != other_log.entry(index):
                raise Violation(
                    f"log matching: {one} and {other} agree at {last} of term "
                    f"{log.term_at(last)} and differ at {index}"
                )


def check_disk(node: NodeId, core: Core, files: SimFileSystem) -> None:
    """Check that a member's disk has everything that its core considers persistent."""
    found = read_log(files)
    log = core.log
    if found.vote.term != core.term or found.vote.voted_for != core.voted_for:
        raise Violation(
            f"{node} is in term {core.term} with a vote for {core.voted_for}; its disk has term "
            f"{found.vote.term} and a vote for {found.vote.voted_for}"
        )
    if found.base_index != log.snapshot.index:
        raise Violation(
            f"{node}'s log begins after {log.snapshot.index}, on disk after {found.base_index}"
        )
    for entry in log.slice(log.first_index, log.persisted_index + 1):
        if found.entries.get(entry.index) != (entry.term, entry.data):
            raise Violation(f"{node} considers entry {entry.index} persistent; it is not on disk")
