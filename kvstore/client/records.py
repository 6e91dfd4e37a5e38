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
    """The response header, which identifies the responding member and the store's revision.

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
        """Create an instance from the corresponding protobuf message."""
        return cls(message.cluster_id, message.member_id, message.revision, message.raft_term)


@attrs.frozen(slots=True)
class KeyValue:
    """A key with its value and metadata.

    ``create_revision`` and ``mod_revision`` are the revisions at which the key was created and last
    modified. ``version`` counts the changes since it was created. ``lease`` is the ID of its lease,
    or 0 if it has none.

    Args:
        key: the full key, even if you read it by prefix.
        value: the value. It is empty if you read with ``keys_only``, and in a DELETE event.
    """

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int

    @classmethod
    def of(cls, message: mvccpb.KeyValue) -> KeyValue:
        """Create an instance from the corresponding protobuf message."""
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
    """The result of a put. ``prev_kv`` is set if you requested it and the key existed.

    Args:
        header: the response header. Its ``revision`` is the revision of this write.
    """

    header: Header
    prev_kv: KeyValue | None

    @classmethod
    def of(cls, message: pb.PutResponse) -> PutResult:
        """Create an instance from the corresponding protobuf message."""
        previous = KeyValue.of(message.prev_kv) if message.HasField("prev_kv") else None
        return cls(Header.of(message.header), previous)


@attrs.frozen(slots=True)
class RangeResult:
    """The result of a range request. ``count`` includes any keys beyond the limit.

    Args:
        header: the response header. Its ``revision`` is the store's current revision, even if you
            read an older one.
        kvs: the keys that were found, in the requested order; empty with ``count_only``.
        more: whether the limit left out keys; always False with ``count_only``.
    """

    header: Header
    kvs: tuple[KeyValue, ...]
    count: int
    more: bool

    @classmethod
    def of(cls, message: pb.RangeResponse) -> RangeResult:
        """Create an instance from the corresponding protobuf message."""
        kvs = tuple(KeyValue.of(kv) for kv in message.kvs)
        return cls(Header.of(message.header), kvs, message.count, message.more)


@attrs.frozen(slots=True)
class DeleteResult:
    """The result of a delete. ``prev_kvs`` holds the deleted keys if you requested them.

    Args:
        header: the response header. If any key was deleted, its ``revision`` is the revision of the
            deletion.
        deleted: the number of deleted keys; 0 if none existed.
    """

    header: Header
    deleted: int
    prev_kvs: tuple[KeyValue, ...]

    @classmethod
    def of(cls, message: pb.DeleteRangeResponse) -> DeleteResult:
        """Create an instance from the corresponding protobuf message."""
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
    """A change to a key, as reported by a watch.

    For a DELETE, ``kv`` has the key and the revision of the deletion. ``prev_kv`` is the previous
    key-value pair. It is set if you requested it, the key existed, and that revision has not been
    compacted.

    Args:
        type: whether the key was written or deleted.
    """

    type: EventType
    kv: KeyValue
    prev_kv: KeyValue | None

    @classmethod
    def of(cls, message: mvccpb.Event) -> Event:
        """Create an instance from the corresponding protobuf message."""
        previous = KeyValue.of(message.prev_kv) if message.HasField("prev_kv") else None
        return cls(EventType(message.type), KeyValue.of(message.kv), previous)


@attrs.frozen(slots=True)
class LeaseInfo:
    """Information about a lease. ``ttl_s`` is the remaining TTL, or -1 if the lease does not exist.

    Args:
        id: the number to pass as ``lease`` to attach a key.
        granted_ttl_s: the TTL to which each renewal resets the lease, or 0 if the lease does not
            exist.
        keys: the attached keys, if ``lease_time_to_live`` was called with ``keys=True``.
    """

    id: int
    ttl_s: int
    granted_ttl_s: int
    keys: tuple[bytes, ...] = ()


@attrs.frozen(slots=True)
class Member:
    """A cluster member. It has no name and no client URLs until it first starts.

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
        """Create an instance from the corresponding protobuf message."""
        return cls(
            message.ID,
            message.name,
            tuple(message.peerURLs),
            tuple(message.clientURLs),
            message.isLearner,
        )


@attrs.frozen(slots=True)
class MemberStatus:
    """The status of a member. Sizes are in bytes.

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
        errors: a message for each active alarm, plus a message if the member has no leader.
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
        """Create an instance from the corresponding protobuf message."""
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
    """An alarm that a member has raised.

    Args:
        member_id: the member that has the problem. The alarm restricts the whole cluster.
        type: the kind of problem, which determines which requests are rejected.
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
        """Create an instance from the corresponding protobuf message."""
        return cls(Header.of(message.header), message.hash, message.compact_revision)


@attrs.frozen(slots=True)
class SavedSnapshot:
    """Describes a snapshot file that the client has saved.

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
        """Create an instance from the corresponding protobuf message."""
        return cls(PermissionType(message.permType), message.key, message.range_end)


@attrs.frozen(slots=True)
class AuthStatus:
    """Whether authentication is enabled. ``revision`` counts changes of users and roles.

    Args:
        enabled: whether the cluster checks the permissions of requests.
    """

    enabled: bool
    revision: int
