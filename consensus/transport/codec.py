"""Encodes messages between members: frames, protobuf envelopes, and Raft messages.

A frame has the envelope's length (u32) and CRC32C (u32), then the envelope. A connection ends at a
frame with a wrong checksum, because what follows it cannot be trusted.

The entries of an AppendEntries are encoded without protobuf, once for all followers. Each has its
term (u64), kind (u8), length of the data (u32) and data. All numbers are little-endian.
"""

from __future__ import annotations

import struct
from typing import Final

from consensus.raft import messages as raft
from consensus.runtime.checksums import crc32c
from consensus.transport import wire_pb2 as wire
from consensus.types import NodeId

WIRE_VERSION: Final = 2
"""Both ends of a connection must have the same. Releases with the same version may differ in their
feature level."""
FRAME_BYTES_MAX: Final = 1024 * 1024 * 1024
"""Longest frame that is accepted. Logs of release 0.1.0 may hold entries of more than 256 MiB."""
_PREFIX: Final = struct.Struct("<II")
PREFIX_BYTES: Final = _PREFIX.size
_ENTRY: Final = struct.Struct("<QBI")
_ENTRY_BYTES: Final = _ENTRY.size
_KINDS: Final = {int(kind): kind for kind in raft.EntryKind}
_new: Final = tuple.__new__

_BODIES: Final[dict[str, tuple[type[raft.AnyMessage], tuple[str, ...]]]] = {
    "heartbeat": (raft.Heartbeat, ("leader_commit", "round")),
    "heartbeat_response": (raft.HeartbeatResponse, ("round", "recovering", "priority")),
    "request_state": (raft.RequestState, ("command_index",)),
    "propose_rejected": (raft.ProposeRejected, ("request",)),
    "read_index": (raft.ReadIndex, ("request",)),
    "read_index_response": (raft.ReadIndexResponse, ("request", "index")),
    "pre_vote": (raft.PreVote, ("last_log_index", "last_log_term")),
    "pre_vote_response": (raft.PreVoteResponse, ("granted",)),
    "request_vote": (raft.RequestVote, ("last_log_index", "last_log_term", "transfer")),
    "request_vote_response": (raft.RequestVoteResponse, ("granted",)),
    "timeout_now": (raft.TimeoutNow, ("automatic",)),
}
"""Raft messages by their field in an envelope, with the fields that both have. The most frequent
messages are converted by code of their own, which is faster."""
_BODY_NAMES: Final = {message: name for name, (message, _) in _BODIES.items()}


class BadFrame(Exception):
    """The received bytes are not a frame of this protocol. The connection must end."""


def pack(envelope: wire.Envelope) -> bytes:
    """Return an envelope as a frame."""
    payload = envelope.SerializeToString()
    return _PREFIX.pack(len(payload), crc32c(payload)) + payload


def unpack_prefix(prefix: bytes) -> tuple[int, int]:
    """Return a frame's length and checksum; raise ``BadFrame`` if it is too long."""
    length, checksum = _PREFIX.unpack(prefix)
    if length > FRAME_BYTES_MAX:
        raise BadFrame(f"a frame of {length} bytes; at most {FRAME_BYTES_MAX} are allowed")
    return length, checksum


def unpack(payload: bytes, checksum: int) -> wire.Envelope:
    """Return the envelope in a frame; raise ``BadFrame`` if it is damaged."""
    if crc32c(payload) != checksum:
        raise BadFrame("a frame does not match its checksum")
    try:
        return wire.Envelope.FromString(payload)
    except Exception as error:
        raise BadFrame(f"a frame is not an envelope: {error}") from error


class EntryPacker:
    """Encodes entries, and keeps the last result: all followers get the same."""

    def __init__(self) -> None:
        self._entries: tuple[raft.LogEntry, ...] = ()
        self._packed = b""

    def pack(self, entries: tuple[raft.LogEntry, ...]) -> bytes:
        """Return the encoded entries."""
        if entries is not self._entries:
            parts = []
            for _, term, kind, data in entries:
                parts.append(_ENTRY.pack(term, kind, len(data)))
                parts.append(data)
            self._entries, self._packed = entries, b"".join(parts)
        return self._packed


def unpack_entries(packed: bytes, index: int) -> tuple[raft.LogEntry, ...]:
    """Decode entries, the first of which has ``index``; raise ``BadFrame`` if that fails."""
    entries = []
    start, size = 0, len(packed)
    try:
        while start < size:
            term, kind, length = _ENTRY.unpack_from(packed, start)
            begin = start + _ENTRY_BYTES
            start = begin + length
            entries.append(_new(raft.LogEntry, (index, term, _KINDS[kind], packed[begin:start])))
            index += 1
    except (struct.error, KeyError) as error:
        raise BadFrame(f"an entry in a message cannot be read: {error}") from None
    if start != size:
        raise BadFrame("the last entry of a message is cut short")
    return tuple(entries)


def to_wire(message: raft.AnyMessage, packer: EntryPacker) -> wire.Envelope:
    """Return a Raft message as an envelope. The connection tells its sender and receiver."""
    envelope = wire.Envelope()
    envelope.term = message.term
    match message:
        case raft.AppendEntries():
            append = envelope.append_entries
            append.prev_log_index = message.prev_log_index
            append.prev_log_term = message.prev_log_term
            append.leader_commit = message.leader_commit
            append.entries = packer.pack(message.entries)
            append.quiet = message.quiet
        case raft.AppendEntriesResponse():
            response = envelope.append_entries_response
            response.success = message.success
            response.match_index = message.match_index
            response.rejected_index = message.rejected_index
            response.conflict_index = message.conflict_index
            response.conflict_term = message.conflict_term
        case raft.Propose():
            envelope.propose.request = message.request
            envelope.propose.commands.extend(message.commands)
        case _:
            name = _BODY_NAMES[type(message)]
            body = getattr(envelope, name)
            body.SetInParent()
            for field in _BODIES[name][1]:
                setattr(body, field, getattr(message, field))
    return envelope


def from_wire(envelope: wire.Envelope, sender: NodeId, receiver: NodeId) -> raft.AnyMessage | None:
    """Return the Raft message in an envelope; None if it holds another message."""
    term = envelope.term
    name = envelope.WhichOneof("body")
    if name == "append_entries":
        append = envelope.append_entries
        return raft.AppendEntries(
            sender=sender,
            receiver=receiver,
            term=term,
            prev_log_index=append.prev_log_index,
            prev_log_term=append.prev_log_term,
            entries=unpack_entries(append.entries, append.prev_log_index + 1),
            leader_commit=append.leader_commit,
            quiet=append.quiet,
        )
    if name == "append_entries_response":
        response = envelope.append_entries_response
        return raft.AppendEntriesResponse(
            sender=sender,
            receiver=receiver,
            term=term,
            success=response.success,
            match_index=response.match_index,
            rejected_index=response.rejected_index,
            conflict_index=response.conflict_index,
            conflict_term=response.conflict_term,
        )
    if name == "propose":
        return raft.Propose(
            sender=sender,
            receiver=receiver,
            term=term,
            request=envelope.propose.request,
            commands=tuple(envelope.propose.commands),
        )
    if name not in _BODIES:
        return None
    message, fields = _BODIES[name]
    body = getattr(envelope, name)
    values = {field: getattr(body, field) for field in fields}
    return message(sender=sender, receiver=receiver, term=term, **values)
