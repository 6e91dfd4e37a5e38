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
    """The member that answered, and the store's revision at that time.

    Args:
        cluster_id: the same for all members of a cluster.
        member_id: the ``Member.id`` of the member that answered.
        revision: the store's revision. Each request that changes keys raises it by one.
        raft_term: the member's Raft term. Each election starts a higher term.
    """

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

    Args:
        key: the whole key, also if it was read by a prefix.
        value: empty if it was read with ``keys_only``, and in the event of a deletion.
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
    """``prev_kv`` is set if it was requested and the key existed.

    Args:
        header: its ``revision`` is that of this write.
    """

    header: Header
    prev_kv: KeyValue | None

    @classmethod
    def of(cls, message: pb.PutResponse) -> PutResult:
        """Read the result from its message."""
        previous = KeyValue.of(message.prev_kv) if message.HasField("prev_kv") else None
        return cls(Header.of(message.header), previous)


@attrs.frozen(slots=True)
class RangeResult:
    """Keys of a range. ``count`` includes keys beyond the limit.

    Args:
        header: its ``revision`` is the store's current one, also if an older revision was read.
        kvs: the keys that were found, in the requested order; empty with ``count_only``.
        more: whether the limit left out keys; always False with ``count_only``.
    """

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
    """``prev_kvs`` are the deleted keys, if requested.

    Args:
        header: its ``revision`` is that of the deletion, if a key was deleted.
        deleted: the number of deleted keys; 0 if none existed.
    """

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
    """The key was created or written. ``kv.version`` is 1 if it was created."""
    DELETE = mvccpb.Event.DELETE
    """The key was deleted by a request, or because its lease ended."""


@attrs.frozen(slots=True)
class Event:
    """A change of a key.

    For a DELETE, ``kv`` has the key and the revision of the deletion. ``prev_kv`` is the key before
    the change, if it was requested, existed and is not compacted.

    Args:
        type: whether the key was written or deleted.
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
    """A lease. ``ttl_s`` is the remaining time, -1 if the lease does not exist.

    Args:
        id: the number to pass as ``lease`` to attach a key.
        granted_ttl_s: the time to live that each renewal restores; 0 if the lease does not exist.
        keys: the attached keys, if ``lease_time_to_live`` was called with ``keys=True``.
    """

    id: int
    ttl_s: int
    granted_ttl_s: int
    keys: tuple[bytes, ...] = ()


@attrs.frozen(slots=True)
class Member:
    """A member. Before its first start it has no name and no client URLs.

    Args:
        id: identifies the member in headers, alarms and ``MemberStatus.leader``.
        name: the value of its ``--name``.
        peer_urls: where the other members connect to it.
        client_urls: the addresses that it advertises to clients.
        is_learner: whether it receives the log without voting.
    """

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
    """The state of a member. Sizes are in bytes.

    Args:
        header: its ``member_id`` is the member that this status describes.
        version: the release of etcd. kvstore reports the release whose API it implements.
        db_size_bytes: the size of its database, including free pages.
        db_size_in_use_bytes: the part of the database that holds data; see ``defragment``.
        leader: the ID of the leader; 0 if the member knows none.
        raft_index: the index of the last log entry that it knows to be committed.
        raft_term: its Raft term. Each election starts a higher term.
        raft_applied_index: the index of the last log entry that it has applied.
        is_learner: whether it receives the log without voting.
        errors: a text for each alarm, and one if it has no leader; otherwise empty.
    """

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
    """No particular alarm. ``alarm_disarm`` with this type and no member disarms all alarms."""
    NOSPACE = pb.NOSPACE
    """A database has reached its quota. Puts and lease grants fail until the alarm is disarmed."""
    CORRUPT = pb.CORRUPT
    """A member's data differs from that of the others. Writes fail until the alarm is disarmed."""


@attrs.frozen(slots=True)
class Alarm:
    """An alarm of a member.

    Args:
        member_id: the member that has the problem. The alarm restricts the whole cluster.
        type: the problem, which decides what requests are refused.
    """

    member_id: int
    type: AlarmType


@attrs.frozen(slots=True)
class HashKV:
    """The hash of a member's key history up to a revision.

    Args:
        header: its ``member_id`` is the member whose history was hashed.
        hash: a 32-bit checksum. Compare it between members only for the same revision and the same
            ``compact_revision``.
        compact_revision: the revision of the member's last compaction; -1 if there was none.
    """

    header: Header
    hash: int
    compact_revision: int

    @classmethod
    def of(cls, message: pb.HashKVResponse) -> HashKV:
        """Read the hash from its message."""
        return cls(Header.of(message.header), message.hash, message.compact_revision)


@attrs.frozen(slots=True)
class SavedSnapshot:
    """A saved snapshot: its size without the hash, and its SHA-256.

    Args:
        path: the file that was written.
        size_bytes: the size of the data. The file is 32 bytes longer, because it ends with the
            hash.
        sha256: the hash of the data, as 32 bytes.
        version: the etcd version that the server reported for the data; empty if it reported none.
    """

    path: str
    size_bytes: int
    sha256: bytes
    version: str


class PermissionType(enum.Enum):
    """The kind of a permission."""

    READ = authpb.Permission.READ
    """Allows reading and watching the keys."""
    WRITE = authpb.Permission.WRITE
    """Allows putting and deleting the keys, but not reading them."""
    READWRITE = authpb.Permission.READWRITE
    """Allows both reading and writing."""


@attrs.frozen(slots=True)
class Permission:
    """A permission for a key or for ``[key, range_end)``.

    Args:
        type: what the role may do with the keys.
        key: the key, or the first key of the range.
        range_end: the end of the range, which is excluded. It is empty for a single key, and one
            zero byte for all keys from ``key`` on.
    """

    type: PermissionType
    key: bytes
    range_end: bytes

    @classmethod
    def of(cls, message: authpb.Permission) -> Permission:
        """Read a permission from its message."""
        return cls(PermissionType(message.permType), message.key, message.range_end)


@attrs.frozen(slots=True)
class AuthStatus:
    """Whether authentication is enabled. ``revision`` counts changes of users and roles.

    Args:
        enabled: whether the cluster checks the permissions of requests.
    """

    enabled: bool
    revision: int
