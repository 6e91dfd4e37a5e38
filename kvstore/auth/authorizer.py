"""Checks whether a user may send a request. The errors are etcd's.

Commands are checked when they are applied, so that a revoked permission affects all later commands
on every member. Reads are checked against the state that they read. All parts of a transaction are
checked, both branches and nested transactions included (etcd did not until 3.4.44, 3.5.30, 3.6.11).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from kvstore.auth.lease_access import LeaseAccessCache
from kvstore.auth.permissions import Access
from kvstore.auth.store import AuthStore
from kvstore.errors import PERMISSION_DENIED, Status
from kvstore.lease.lessor import Lessor
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Caller

KeyCheck = Callable[[Access, Any], bool]
"""Returns whether an access allows a request."""

UNRESTRICTED: Final = frozenset({"authenticate", "lease_expire", "member_attributes"})
"""Commands for every caller. Clients cannot send the last two."""


class Authorizer:
    """Checks requests while authentication is enabled. All checks return None or the refusal."""

    def __init__(self, auth: AuthStore, lessor: Lessor) -> None:
        self._auth = auth
        self._lease_access = LeaseAccessCache(lessor)
        self._commands: Mapping[str, KeyCheck] = {
            "put": self._may_put,
            "delete_range": _may_delete,
            "txn": self._may_txn,
            "lease_revoke": self._may_use_lease,
        }
        self._reads: Mapping[type, KeyCheck] = {
            pb.RangeRequest: _may_read,
            pb.TxnRequest: self._may_txn,
        }

    def check_command(self, kind: str, request: Any, caller: Caller) -> Status | None:
        """Check a command; unlisted kinds require the role root."""
        if caller.member or kind in UNRESTRICTED:
            return None
        if kind == "lease_grant":
            return self._auth.check_user(caller)
        allows = self._commands.get(kind)
        if allows is None:
            return self._auth.check_root(caller)
        return self._check(caller, allows, request)

    def check_read(self, request: Any, caller: Caller) -> Status | None:
        """Check a read."""
        if isinstance(request, pb.AlarmRequest):
            return self._auth.check_identified(caller)
        if isinstance(request, pb.LeaseLeasesRequest):
            return self._auth.check_user(caller)
        return self._check(caller, self._reads[type(request)], request)

    def check_lease(
        self, request: pb.LeaseRevokeRequest | pb.LeaseKeepAliveRequest, caller: Caller
    ) -> Status | None:
        """Check that a caller may write all keys of a lease, and so may revoke or renew it."""
        return self._check(caller, self._may_use_lease, request)

    def check_keys(self, keys: Iterable[bytes], caller: Caller) -> Status | None:
        """Check that a caller may read all these keys."""
        return self._check(caller, _may_read_all, keys)

    def access(self, caller: Caller) -> Access | None:
        """Return the keys that a caller may use; None if all its requests for keys are refused."""
        access = self._auth.access(caller)
        return None if isinstance(access, Status) else access

    def may_write(self, access: Access, key: bytes, lease: int) -> bool:
        """Return whether a key may be put.

        A lease deletes all its keys, so attaching a key requires write access to all others.
        """
        if not access.write.covers(key):
            return False
        if lease:
            if not self._lease_access.may_write_all(access, lease):
                return False
            self._lease_access.key_attached(lease, key)
        return True

    def _check(self, caller: Caller, allows: KeyCheck, request: Any) -> Status | None:
        access = self._auth.access(caller)
        if isinstance(access, Status):
            return access
        return None if allows(access, request) else PERMISSION_DENIED

    def _may_txn(self, access: Access, request: pb.TxnRequest) -> bool:
        return all(_may_read(access, compare) for compare in request.compare) and all(
            self._may_do(access, operation) for operation in (*request.success, *request.failure)
        )

    def _may_do(self, access: Access, operation: pb.RequestOp) -> bool:
        kind = operation.WhichOneof("request")
        if kind == "request_range":
            return _may_read(access, operation.request_range)
        if kind == "request_put":
            return self._may_put(access, operation.request_put)
        if kind == "request_delete_range":
            return _may_delete(access, operation.request_delete_range)
        return self._may_txn(access, operation.request_txn)

    def _may_put(self, access: Access, request: pb.PutRequest) -> bool:
        if request.prev_kv and not access.read.covers(request.key):
            return False
        return self.may_write(access, request.key, request.lease)

    def _may_use_lease(
        self, access: Access, request: pb.LeaseRevokeRequest | pb.LeaseKeepAliveRequest
    ) -> bool:
        return self._lease_access.may_write_all(access, request.ID)


def _may_read(access: Access, request: pb.RangeRequest | pb.Compare) -> bool:
    return access.read.covers(request.key, request.range_end)


def _may_read_all(access: Access, keys: Iterable[bytes]) -> bool:
    return access.root or all(map(access.read.covers, keys))


def _may_delete(access: Access, request: pb.DeleteRangeRequest) -> bool:
    key_range = (request.key, request.range_end)
    return access.write.covers(*key_range) and (
        not request.prev_kv or access.read.covers(*key_range)
    )
