"""A Python client for any etcd v3 server: kvstore, or etcd itself.

Use ``AsyncClient`` with asyncio and ``Client`` in blocking code. Both have the same methods, and
fail over between several endpoints. A write is retried only if it definitely was not sent, and
watches resume after a reconnect. The exceptions are in ``kvstore.client.errors``.

    >>> from kvstore.client import Client
    >>> with Client("127.0.0.1:2379") as client:
    ...     client.put("/config/title", "Welcome")
    ...     print(client.get("/config/title").value)
"""

from typing import TYPE_CHECKING

from consensus.runtime.exports import export_lazily

if TYPE_CHECKING:
    from kvstore.client.aio import AsyncClient
    from kvstore.client.connection import Connection
    from kvstore.client.endpoints import Tls
    from kvstore.client.errors import (
        Compacted,
        EndpointsUnavailable,
        LeaseLost,
        OutcomeUnknown,
        SnapshotDamaged,
        WatchCanceled,
    )
    from kvstore.client.kv import SortOrder, SortTarget
    from kvstore.client.lease import Lease
    from kvstore.client.recipes import Leadership, Lock
    from kvstore.client.records import (
        Alarm,
        AlarmType,
        AuthStatus,
        DeleteResult,
        Event,
        EventType,
        HashKV,
        Header,
        KeyValue,
        LeaseInfo,
        Member,
        MemberStatus,
        Permission,
        PermissionType,
        PutResult,
        RangeResult,
        SavedSnapshot,
        prefix_end,
    )
    from kvstore.client.sync import Client, SyncWatch
    from kvstore.client.txn import (
        Delete,
        Get,
        Put,
        Txn,
        TxnResult,
        create_revision,
        lease,
        mod_revision,
        value,
        version,
    )
    from kvstore.client.watch import Watch, WatchBatch
    from kvstore.errors import Code, EtcdError, Status

__all__ = [
    "Alarm",
    "AlarmType",
    "AsyncClient",
    "AuthStatus",
    "Client",
    "Code",
    "Compacted",
    "Connection",
    "Delete",
    "DeleteResult",
    "EndpointsUnavailable",
    "EtcdError",
    "Event",
    "EventType",
    "Get",
    "HashKV",
    "Header",
    "KeyValue",
    "Leadership",
    "Lease",
    "LeaseInfo",
    "LeaseLost",
    "Lock",
    "Member",
    "MemberStatus",
    "OutcomeUnknown",
    "Permission",
    "PermissionType",
    "Put",
    "PutResult",
    "RangeResult",
    "SavedSnapshot",
    "SnapshotDamaged",
    "SortOrder",
    "SortTarget",
    "Status",
    "SyncWatch",
    "Tls",
    "Txn",
    "TxnResult",
    "Watch",
    "WatchBatch",
    "WatchCanceled",
    "create_revision",
    "lease",
    "mod_revision",
    "prefix_end",
    "value",
    "version",
]

export_lazily(__name__)
