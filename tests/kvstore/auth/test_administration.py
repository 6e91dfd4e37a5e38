"""Commands of the Auth service, and the storage of users and roles."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import lmdb
import pytest

from consensus.types import Entry, Position
from kvstore.apply.machine import DATABASE_NAME
from kvstore.auth import administration
from kvstore.errors import (
    AUTH_FAILED,
    AUTH_NOT_ENABLED,
    AUTH_OLD_REVISION,
    INVALID_AUTH_MGMT,
    PERMISSION_DENIED,
    TOO_MANY_USERS,
    Status,
)
from kvstore.mvcc.reader import run_to_end
from kvstore.mvcc.records import Damaged
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Authenticate
from tests.kvstore.apply.driver import Driver
from tests.kvstore.auth.users import Users, permission


class RecordingListener:
    """Records the calls."""

    def __init__(self) -> None:
        self.tokens: list[tuple[str, str]] = []
        self.changes = 0

    def token_issued(self, token: str, user: str, revision: int) -> None:
        self.tokens.append((token, user))

    def permissions_changed(self) -> None:
        self.changes += 1


def test_role_has_one_permission_for_each_range(users: Users) -> None:
    """etcd has two if several ranges begin with the same key."""
    users.role("r", permission("READ", b"a", b"b"), permission("READ", b"a", b"z"))
    again = pb.AuthRoleGrantPermissionRequest(name="r", perm=permission("WRITE", b"a", b"z"))
    users.apply(role_grant_permission=again)
    granted = list(users.driver.machine.auth.roles["r"].keyPermission)
    assert granted == [permission("READ", b"a", b"b"), permission("WRITE", b"a", b"z")]


def test_root_cannot_be_removed_while_authentication_is_enabled(users: Users) -> None:
    users.role("root")
    without: dict[str, Any] = {
        "user_delete": pb.AuthUserDeleteRequest(name="root"),
        "user_revoke_role": pb.AuthUserRevokeRoleRequest(name="root", role="root"),
        "role_delete": pb.AuthRoleDeleteRequest(role="root"),
    }
    for kind, request in without.items():
        assert users.apply(**{kind: request}) == INVALID_AUTH_MGMT
    users.apply(auth_disable=pb.AuthDisableRequest())
    for kind, request in without.items():
        if kind != "user_revoke_role":  # its user was deleted before
            assert not isinstance(users.apply(**{kind: request}), Status)


def test_deleted_role_is_revoked_from_all_users(users: Users) -> None:
    users.apply(role_delete=pb.AuthRoleDeleteRequest(role="writer"))
    assert list(users.driver.machine.auth.users["ann"].user.roles) == ["reader"]
    assert users.do("ann", pb.PutRequest(key=b"w")) == PERMISSION_DENIED


def test_token_requires_the_current_password(users: Users) -> None:
    listener = users.driver.machine.auth.listener = RecordingListener()
    shown = Authenticate(name="ann", secret="abc", auth_revision=users.revision)
    answer = users.apply(authenticate=shown)
    assert answer.token == f"abc.{users.driver.index}"
    assert listener.tokens == [(answer.token, "ann")]
    change = pb.AuthUserChangePasswordRequest(name="ann", hashedPassword="bmV3")
    users.apply(user_change_password=change)
    assert users.apply(authenticate=shown) == AUTH_OLD_REVISION
    shown.name = "nobody"
    unknown = AUTH_FAILED
    assert users.apply(authenticate=shown) == unknown
    users.apply(auth_disable=pb.AuthDisableRequest())
    assert users.apply(authenticate=shown) == AUTH_NOT_ENABLED
    assert len(listener.tokens) == 1
    assert listener.changes == 2


def test_limits(users: Users, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(administration, "PERMISSIONS_MAX", 1)
    for key, fits in ((b"b", False), (b"r", True)):
        allowed = permission("WRITE", key, b"s")
        more = pb.AuthRoleGrantPermissionRequest(name="reader", perm=allowed)
        done = users.apply(role_grant_permission=more)
        assert (done != TOO_MANY_USERS) == fits
    monkeypatch.setattr(administration, "RECORDS_MAX", len(users.driver.machine.auth) + 1)
    assert not isinstance(users.apply(role_add=pb.AuthRoleAddRequest(name="a")), Status)
    assert users.apply(role_add=pb.AuthRoleAddRequest(name="b")) == TOO_MANY_USERS
    assert users.apply(user_add=pb.AuthUserAddRequest(name="b")) == TOO_MANY_USERS


def facts(driver: Driver) -> Any:
    """Return the whole auth state of a machine."""
    auth = driver.machine.auth
    return auth.enabled, auth.revision, dict(auth.users), dict(auth.roles)


def test_users_survive_restart_snapshot_and_defragmentation(users: Users, tmp_path: Path) -> None:
    long = "ü" * 2_000  # longer than an LMDB key
    users.add(long, "reader")
    driver = users.driver
    before, digest = facts(driver), driver.machine.state_hash()
    assert before[0] and long in before[2]
    driver.reopen()
    assert (facts(driver), driver.machine.state_hash()) == (before, digest)
    run_to_end(driver.machine.defragment_steps())
    driver.reopen()
    assert (facts(driver), driver.machine.state_hash()) == (before, digest)
    other = Driver(tmp_path / "other")
    listener = other.machine.auth.listener = RecordingListener()
    frozen = driver.machine.snapshot()
    run_to_end(other.machine.restore_steps(frozen.chunks(), Position(9, 2, 0, 0)))
    frozen.release()
    assert (facts(other), other.machine.state_hash()) == (before, digest)
    assert listener.changes == 1
    assert other.machine.auth.users.keys() == {"root", "ann", long}
    run_to_end(other.machine.scrub_steps())
    other.machine.discard()
    assert facts(other) == (False, 1, {}, {})
    other.machine.close()


def test_users_are_rolled_back_with_the_store(users: Users) -> None:
    users.driver.machine.commit()
    before = facts(users.driver)
    users.add("eve", "root")
    with pytest.raises(Exception, match="does not know"):
        users.driver.machine.apply(Entry(1, users.driver.index + 1, 0, b"\xfa\x07\x00"))
    assert facts(users.driver) == before


def without_table(path: Path) -> None:
    """Remove the table of users, which earlier releases did not have."""
    with (
        lmdb.open(str(path / DATABASE_NAME), subdir=False, max_dbs=20) as env,
        env.begin(write=True) as txn,
    ):
        txn.drop(env.open_db(b"auth", txn=txn, create=False))


def test_data_of_releases_without_users(tmp_path: Path) -> None:
    driver = Driver(tmp_path / "machine")
    driver.put(b"a")
    digest = driver.machine.state_hash()
    driver.machine.close()
    without_table(tmp_path / "machine")
    driver = Driver(tmp_path / "machine")
    assert driver.machine.state_hash() == digest
    assert facts(driver) == (False, 1, {}, {})
    Users(driver).enable()
    driver.reopen()
    assert driver.machine.auth.enabled
    driver.machine.close()


def test_lost_table_does_not_disable_authentication(tmp_path: Path) -> None:
    driver = Driver(tmp_path / "machine")
    Users(driver).enable()
    driver.machine.close()
    without_table(driver.directory)
    with pytest.raises(Damaged, match="a table is missing"):
        Driver(driver.directory)
    with lmdb.open(str(driver.directory / DATABASE_NAME), subdir=False, max_dbs=20) as env:
        env.open_db(b"auth")
    with pytest.raises(Damaged, match="0 users and roles, not 1"):
        Driver(driver.directory)
