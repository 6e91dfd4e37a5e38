"""The client's result types.

Field names are etcd's. Keys and values are bytes; ``str`` arguments are encoded as UTF-8.
"""

from __future__ import annotations

import enum

import attrs

from kvstore.client.keys import FROM_KEY_END as FROM_KEY_END
from kvstore.client.keys import Text as Text
from kvstore.client.keys import key_range as key_range
from kvstore.client.keys import prefix_end as prefix_end
from kvstore.client.keys import to_bytes as to_bytes
from kvstore.pb import authpb_pb2 as authpb
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import mvccpb_pb2 as mvccpb


@attrs.frozen(slots=True)
class Header:
    """The member that answered, and the store's revision at that time."""

    cluster_id: int
    member_id: int
    revision: int
    raft_term: int

    @classmethod
    def of(cls, message: pb.ResponseHeader) -> Header:
        """Read a header from its message."""
        return cls(message.cluster_id, message.member_id, message.revision, message.raft_term)


@attrs.frozen(slots=True)
class KeyValue:
    """One key with its value and history.

    ``create_revision`` and ``mod_revision`` are the store's revisions of its creation and last
    change, ``version`` counts its changes since creation, ``lease`` is 0 without a lease.
    """

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int

    @classmethod
    def of(cls, message: mvccpb.KeyValue) -> KeyValue:
        """Read a key from its message."""
        return cls(
            message.key,
            message.value,
            message.create_revision,
            message.mod_revision,
            message.version,
            message.lease,
        )


@attrs.frozen(slots=True)
class PutResult:
    """``prev_kv`` is set if it was requested and the key existed."""

    header: Header
    prev_kv: KeyValue | None

    @classmethod
    def of(cls, message: pb.PutResponse) -> PutResult:
        """Read the result from its message."""
        previous = KeyValue.of(message.prev_kv) if message.HasField("prev_kv") else None
        return cls(Header.of(message.header), previous)


@attrs.frozen(slots=True)
class RangeResult:
    """Keys of a range. ``count`` includes keys beyond the limit."""

    header: Header
    kvs: tuple[KeyValue, ...]
    count: int
    more: bool

    @classmethod
    def of(cls, message: pb.RangeResponse) -> RangeResult:
        """Read the result from its message."""
        kvs = tuple(KeyValue.of(kv) for kv in message.kvs)
        return cls(Header.of(message.header), kvs, message.count, message.more)


@attrs.frozen(slots=True)
class DeleteResult:
    """``prev_kvs`` are the deleted keys, if requested."""

    header: Header
    deleted: int
    prev_kvs: tuple[KeyValue, ...]

    @classmethod
    def of(cls, message: pb.DeleteRangeResponse) -> DeleteResult:
        """Read the result from its message."""
        previous = tuple(KeyValue.of(kv) for kv in message.prev_kvs)
        return cls(Header.of(message.header), message.deleted, previous)


class EventType(enum.Enum):
    """The kind of a change."""

    PUT = mvccpb.Event.PUT
    DELETE = mvccpb.Event.DELETE


@attrs.frozen(slots=True)
class Event:
    """A change of a key.

    For a DELETE, ``kv`` has the key and the revision of the deletion. ``prev_kv`` is the key before
    the change, if it was requested, existed and is not compacted.
    """

    type: EventType
    kv: KeyValue
    prev_kv: KeyValue | None

    @classmethod
    def of(cls, message: mvccpb.Event) -> Event:
        """Read an event from its message."""
        previous = KeyValue.of(message.prev_kv) if message.HasField("prev_kv") else None
        return cls(EventType(message.type), KeyValue.of(message.kv), previous)


@attrs.frozen(slots=True)
class LeaseInfo:
    """A lease. ``ttl_s`` is the remaining time, -1 if the lease does not exist."""

    id: int
    ttl_s: int
    granted_ttl_s: int
    keys: tuple[bytes, ...] = ()


@attrs.frozen(slots=True)
class Member:
    """A member. Before its first start it has no name and no client URLs."""

    id: int
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    is_learner: bool

    @classmethod
    def of(cls, message: pb.Member) -> Member:
        """Read a member from its message."""
        return cls(
            message.ID,
            message.name,
            tuple(message.peerURLs),
            tuple(message.clientURLs),
            message.isLearner,
        )


@attrs.frozen(slots=True)
class MemberStatus:
    """The state of a member. Sizes are in bytes."""

    header: Header
    version: str
    db_size_bytes: int
    db_size_in_use_bytes: int
    leader: int
    raft_index: int
    raft_term: int
    raft_applied_index: int
    is_learner: bool
    errors: tuple[str, ...]

    @classmethod
    def of(cls, message: pb.StatusResponse) -> MemberStatus:
        """Read the status from its message."""
        return cls(
            Header.of(message.header),
            message.version,
            message.dbSize,
            message.dbSizeInUse,
            message.leader,
            message.raftIndex,
            message.raftTerm,
            message.raftAppliedIndex,
            message.isLearner,
            tuple(message.errors),
        )


class AlarmType(enum.Enum):
    """The kind of an alarm."""

    NONE = pb.NONE
    NOSPACE = pb.NOSPACE
    CORRUPT = pb.CORRUPT


@attrs.frozen(slots=True)
class Alarm:
    """An alarm of a member."""

    member_id: int
    type: AlarmType


@attrs.frozen(slots=True)
class HashKV:
    """The hash of a member's key history up to a revision."""

    header: Header
    hash: int
    compact_revision: int

    @classmethod
    def of(cls, message: pb.HashKVResponse) -> HashKV:
        """Read the hash from its message."""
        return cls(Header.of(message.header), message.hash, message.compact_revision)


@attrs.frozen(slots=True)
class SavedSnapshot:
    """A saved snapshot: its size without the hash, and its SHA-256."""

    path: str
    size_bytes: int
    sha256: bytes
    version: str


class PermissionType(enum.Enum):
    """The kind of a permission."""

    READ = authpb.Permission.READ
    WRITE = authpb.Permission.WRITE
    READWRITE = authpb.Permission.READWRITE


@attrs.frozen(slots=True)
class Permission:
    """A permission for a key or for ``[key, range_end)``."""

    type: PermissionType
    key: bytes
    range_end: bytes

    @classmethod
    def of(cls, message: authpb.Permission) -> Permission:
        """Read a permission from its message."""
        return cls(PermissionType(message.permType), message.key, message.range_end)


@attrs.frozen(slots=True)
class AuthStatus:
    """Whether authentication is enabled. ``revision`` counts changes of users and roles."""

    enabled: bool
    revision: int
