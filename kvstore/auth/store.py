"""The replicated users and roles, whether authentication is enabled, and the auth revision.

All of them are kept in memory, because every request needs them. The table ``auth`` has a record
for each user and role, under a hash of its name, because names may be longer than an LMDB key. The
number of records is stored separately, so that a lost one is detected.

Every change increments the revision. A command whose caller has an older one is refused, so that a
revoked permission affects all later commands in the log.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final, Protocol

from kvstore.auth.permissions import ROOT, Access
from kvstore.errors import (
    AUTH_OLD_REVISION,
    PERMISSION_DENIED,
    USER_EMPTY,
    Status,
)
from kvstore.mvcc.backend import AUTH_KEY
from kvstore.mvcc.records import Damaged, add_checksum, verify_checksum
from kvstore.mvcc.store import Store
from kvstore.pb.authpb_pb2 import Role
from kvstore.pb.command_pb2 import AuthState, Caller, UserRecord

RECORDS_MAX: Final = 100_000
"""Users and roles together."""
PERMISSIONS_MAX: Final = 10_000
"""Permissions of one role, which are stored in one record."""

_USER: Final = b"u"
_ROLE: Final = b"r"


class AuthListener(Protocol):
    """Is informed of changes, inside ``apply``."""

    def token_issued(self, token: str, user: str, revision: int) -> None:
        """A user has authenticated at this auth revision."""

    def permissions_changed(self) -> None:
        """Users, roles or ``enabled`` have changed."""


class AuthStore:
    """The users and roles of one store."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.listener: AuthListener | None = None
        self.enabled = False
        """Whether requests are checked."""
        self.revision = 1
        self.users: dict[str, UserRecord] = {}
        self.roles: dict[str, Role] = {}
        self._access: dict[str, Access] = {}
        self.reload()

    def reload(self) -> None:
        """Read everything again, after the store was rolled back or replaced.

        Raises:
            Damaged: a record is damaged or missing.
        """
        backend = self._store.backend
        state = AuthState.FromString(backend.get_meta(AUTH_KEY) or b"")
        self.enabled, self.revision = state.enabled, max(state.revision, 1)
        self.users.clear()
        self.roles.clear()
        self._access.clear()
        with backend.txn.cursor(db=backend.auth) as cursor:
            for name, sealed in cursor:
                data = verify_checksum("auth", name, sealed)
                if name.startswith(_USER):
                    record = UserRecord.FromString(data)
                    self.users[record.user.name.decode()] = record
                else:
                    role = Role.FromString(data)
                    self.roles[role.name.decode()] = role
        if len(self) != state.records:
            raise Damaged("auth", b"", f"{len(self)} users and roles, not {state.records}")

    def __len__(self) -> int:
        return len(self.users) + len(self.roles)

    # -- checks: each returns the refusal ----------------------------------------------------------

    def access(self, caller: Caller) -> Access | Status:
        """Return the keys that a caller may read and write, or why it may do nothing."""
        record = self._record(caller)
        if isinstance(record, Status):
            return record
        if caller.auth_revision < self.revision:
            return AUTH_OLD_REVISION
        access = self._access.get(caller.user)
        if access is None:
            names = record.user.roles
            roles = [self.roles[name] for name in names if name in self.roles]
            permissions = [each for role in roles for each in role.keyPermission]
            access = self._access[caller.user] = Access.of(names, permissions)
        return access

    def check_root(self, caller: Caller) -> Status | None:
        """Check that a caller has the role root.

        As in etcd, the auth revision may be old, so that an administrator can make several changes;
        only a new password invalidates it.
        """
        record = self._record(caller)
        if isinstance(record, Status):
            return record
        return None if ROOT in record.user.roles else PERMISSION_DENIED

    def check_user(self, caller: Caller) -> Status | None:
        """Check that a caller is a user."""
        record = self._record(caller)
        return record if isinstance(record, Status) else None

    def check_identified(self, caller: Caller) -> Status | None:
        """Check that a caller is a user or has a trusted certificate, as health checks do."""
        # The token of a deleted user has an older revision.
        if caller.user and caller.auth_revision == self.revision:
            return None
        return self.check_user(caller)

    def _record(self, caller: Caller) -> UserRecord | Status:
        if not caller.user:
            return USER_EMPTY
        record = self.users.get(caller.user)
        if record is None:
            return PERMISSION_DENIED
        if caller.auth_revision < record.since:
            return AUTH_OLD_REVISION
        return record

    # -- changes, inside apply: each ends with ``save_state`` --------------------------------------

    def put_user(self, record: UserRecord) -> None:
        """Add or replace a user."""
        self.users[record.user.name.decode()] = record
        self._put(_USER, record.user.name, record.SerializeToString(deterministic=True))

    def delete_user(self, name: str) -> None:
        """Delete an existing user."""
        del self.users[name]
        self._delete(_USER, name.encode())

    def put_role(self, role: Role) -> None:
        """Add or replace a role."""
        self.roles[role.name.decode()] = role
        self._put(_ROLE, role.name, role.SerializeToString(deterministic=True))

    def delete_role(self, name: str) -> None:
        """Delete an existing role."""
        del self.roles[name]
        self._delete(_ROLE, name.encode())

    def save_state(self, *, enabled: bool | None = None, new_revision: bool = True) -> None:
        """Store the revision and the number of records, and inform the listener.

        Args:
            enabled: new value of ``enabled``; None keeps it.
            new_revision: whether earlier callers become outdated.
        """
        self.enabled = self.enabled if enabled is None else enabled
        self.revision += new_revision
        self._access.clear()
        state = AuthState(enabled=self.enabled, revision=self.revision, records=len(self))
        self._store.backend.put_meta(AUTH_KEY, state.SerializeToString(deterministic=True))
        self._store.mark_dirty()
        if self.listener is not None:
            self.listener.permissions_changed()

    def _put(self, kind: bytes, name: bytes, data: bytes) -> None:
        key = _record_key(kind, name)
        self._store.backend.txn.put(key, add_checksum(key, data), db=self._store.backend.auth)

    def _delete(self, kind: bytes, name: bytes) -> None:
        key = _record_key(kind, name)
        if not self._store.backend.txn.delete(key, db=self._store.backend.auth):
            raise Damaged("auth", key, "missing")


def _record_key(kind: bytes, name: bytes) -> bytes:
    return kind + blake2b(name, digest_size=16).digest()
