"""Encoding of write-ahead log records.

    crc32c    u32   of everything that follows
    length    u32   of the body
    kind      u8
    body

A zero length with a zero checksum marks the unwritten rest of a segment.
"""

from __future__ import annotations

import enum
import struct
from typing import Final

import attrs

from consensus.raft.messages import EntryKind, LogEntry
from consensus.raft.ready import HardState
from consensus.runtime.checksums import crc32c as crc32c

HEADER: Final = struct.Struct("<IIB")
_PREFIX: Final = struct.Struct("<IB")
_ENTRY: Final = struct.Struct("<QQB")
_ENTRY_PREFIX: Final = struct.Struct("<IBQQB")
"""``_PREFIX`` and ``_ENTRY`` in one, so that an entry is packed with one call."""
_HARD_STATE: Final = struct.Struct("<QQ")
_REPAIRING: Final = struct.Struct("<QQQ")
_SNAPSHOT: Final = struct.Struct("<QQQ")
_SYNC_MARKER: Final = struct.Struct("<QQ")

SYNC_MARKER_BYTES: Final = HEADER.size + _SYNC_MARKER.size


class RecordKind(enum.IntEnum):
    """The kind of a record."""

    ENTRY = 1
    HARD_STATE = 2
    SNAPSHOT = 3
    REPAIRING = 4  # hard state of a member whose log was damaged and is not repaired yet
    SYNC_MARKER = 5


@attrs.frozen(slots=True)
class SnapshotRecord:
    """Index and term of the snapshot after which the log begins, and the group's members then.

    ``command_index`` is the index of the last command that the snapshot covers. ``configuration``
    is empty only in a new log, whose members are not written yet.
    """

    index: int
    term: int
    command_index: int = 0
    configuration: bytes = b""


Record = LogEntry | HardState | SnapshotRecord

_KIND_ENTRY: Final = int(RecordKind.ENTRY)


def encode(record: Record) -> bytes:
    if isinstance(record, LogEntry):  # first, because most records are entries
        index, term, entry_kind, data = record
        size = _ENTRY.size + len(data)
        rest = _ENTRY_PREFIX.pack(size, _KIND_ENTRY, index, term, entry_kind) + data
        return crc32c(rest).to_bytes(4, "little") + rest
    match record:
        case HardState():
            kind = RecordKind.HARD_STATE
            body = _HARD_STATE.pack(record.term, record.commit_index)
            if record.lost_term:
                kind = RecordKind.REPAIRING
                body = _REPAIRING.pack(record.term, record.commit_index, record.lost_term)
            body += (record.voted_for or "").encode()
        case SnapshotRecord():
            kind = RecordKind.SNAPSHOT
            body = _SNAPSHOT.pack(record.index, record.term, record.command_index)
            body += record.configuration
    return _with_header(kind, body)


def encode_sync_marker(segment: int, end: int) -> bytes:
    """Return the marker that the records of ``segment`` are synced up to the offset ``end``."""
    return _with_header(RecordKind.SYNC_MARKER, _SYNC_MARKER.pack(segment, end))


def decode_sync_marker(data: bytes, segment: int) -> int | None:
    """Return the offset in a sync marker of ``segment``; None if ``data`` is none."""
    if len(data) != SYNC_MARKER_BYTES or data[HEADER.size - 1] != RecordKind.SYNC_MARKER:
        return None
    _, end = _SYNC_MARKER.unpack_from(data, HEADER.size)
    return int(end) if data == encode_sync_marker(segment, end) else None


def _with_header(kind: RecordKind, body: bytes) -> bytes:
    rest = _PREFIX.pack(len(body), kind) + body
    return crc32c(rest).to_bytes(4, "little") + rest


def decode_body(kind: int, body: bytes) -> Record:
    """Return the record with this body; raises ``ValueError`` for an unknown kind."""
    if kind == RecordKind.ENTRY:
        index, term, entry_kind = _ENTRY.unpack_from(body)
        return LogEntry(index, term, EntryKind(entry_kind), body[_ENTRY.size :])
    if kind == RecordKind.HARD_STATE:
        term, commit_index = _HARD_STATE.unpack_from(body)
        return HardState(term, body[_HARD_STATE.size :].decode() or None, commit_index)
    if kind == RecordKind.REPAIRING:
        term, commit_index, lost_term = _REPAIRING.unpack_from(body)
        return HardState(term, body[_REPAIRING.size :].decode() or None, commit_index, lost_term)
    if kind == RecordKind.SNAPSHOT:
        index, term, command_index = _SNAPSHOT.unpack_from(body)
        return SnapshotRecord(index, term, command_index, body[_SNAPSHOT.size :])
    raise ValueError(f"record kind {kind} is unknown to this version")
