"""The buckets and values of etcd's database, from etcd 3.4 to 3.7."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Any, Final

from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

from kvstore.etcdsnapshot.bbolt import damaged
from kvstore.mvcc.records import FLAGS, TOMBSTONE

KEYS: Final = b"key"
"""Maps revisions to ``KeyValue`` messages."""
LEASES: Final = b"lease"
ALARMS: Final = b"alarm"
"""Its keys are ``AlarmMember`` messages."""
USERS: Final = b"authUsers"
ROLES: Final = b"authRoles"
CLUSTER: Final = b"cluster"
CLUSTER_VERSION: Final = b"clusterVersion"
MEMBERSHIP: Final = (CLUSTER, b"members", b"members_removed")
"""Buckets that a restore fills for the new cluster."""

AUTH: Final = b"auth"
AUTH_ENABLED: Final = b"authEnabled"
AUTH_REVISION: Final = b"authRevision"

META: Final = b"meta"
CONSISTENT_INDEX: Final = b"consistent_index"
"""The index of the last log entry that the database contains."""
TERM: Final = b"term"
SCHEDULED_COMPACTION: Final = b"scheduledCompactRev"
FINISHED_COMPACTION: Final = b"finishedCompactRev"

_REVISION: Final = struct.Struct(">qcq")
_TOMBSTONE: Final = b"t"
_LEASE_ID: Final = 1
_LEASE_TTL: Final = 2


def encode_revision(main: int, sub: int = 0, tombstone: bool = False) -> bytes:
    """Return the key of a record in ``KEYS``."""
    return _REVISION.pack(main, b"_", sub) + _TOMBSTONE * tombstone


def encode_revisions(names: Sequence[bytes], records: Sequence[bytes]) -> list[bytes]:
    """Return ``encode_revision`` for verified records, whose sub revisions have only four bytes."""
    return [
        name[:8] + b"_\0\0\0\0" + name[8:] + (_TOMBSTONE if record[FLAGS] & TOMBSTONE else b"")
        for name, record in zip(names, records, strict=True)
    ]


def decode_revision(name: bytes) -> tuple[int, int, bool]:
    """Return the main revision, the sub revision, and whether the record is a tombstone."""
    main, _, sub = _REVISION.unpack_from(name.ljust(_REVISION.size))
    tombstone = len(name) > _REVISION.size
    if main < 0 or not 0 <= sub < 2**32 or name != encode_revision(main, sub, tombstone):
        raise damaged(f"{name[:32].hex()} is not a revision")
    return main, sub, tombstone


def encode_lease(id: int, ttl_s: int) -> bytes:
    """Return a value of ``LEASES``, a protobuf message of two integers."""
    encoded = bytearray()
    for number, value in ((_LEASE_ID, id), (_LEASE_TTL, ttl_s)):
        encoded.append(number << 3)
        rest = value % 2**64
        while rest >> 7:
            encoded.append(rest & 0x7F | 0x80)
            rest >>= 7
        encoded.append(rest)
    return bytes(encoded)


def decode_lease(name: bytes, value: bytes) -> tuple[int, int]:
    """Return the ID and the granted TTL in seconds of an item of ``LEASES``."""
    fields = decode_fields(value)
    ttl_s = fields.get(_LEASE_TTL)
    if fields.get(_LEASE_ID) != int.from_bytes(name, "big") or not isinstance(ttl_s, int):
        raise damaged(f"lease {name[:8].hex()} is invalid")
    return int.from_bytes(name, "big", signed=True), ttl_s


def decode_fields(message: bytes) -> dict[int, Any]:
    """Return the integers and bytes in one of etcd's internal protobuf messages by field number."""
    fields: Any = UnknownFieldSet(Empty.FromString(message))
    return {field.field_number: field.data for field in fields}
