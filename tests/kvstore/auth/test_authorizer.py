"""Permissions of commands and reads."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from kvstore.errors import (
    AUTH_OLD_REVISION,
    PERMISSION_DENIED,
    USER_EMPTY,
    Status,
)
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Caller, Command, LeaseExpire
from tests.kvstore.apply.driver import Driver
from tests.kvstore.auth.transactions import GET_W, PUT_R, PUT_W, nested, txn
from tests.kvstore.auth.users import Users, permission

GET_R = pb.RequestOp(request_range=pb.RangeRequest(key=b"r"))


ALLOWED = [
    pb.PutRequest(key=b"w"),
    pb.PutRequest(key=b"w1", lease=7),
    pb.DeleteRangeRequest(key=b"w", range_end=b"x"),
    txn(GET_R, PUT_W, nested(GET_R)),
    txn(PUT_W, compare=[pb.Compare(key=b"r", range_end=b"s")]),
    pb.LeaseGrantRequest(ID=9, TTL=60),
    pb.LeaseRevokeRequest(ID=7),
]
REFUSED = [
    pb.PutRequest(key=b"r"),
    pb.PutRequest(key=b"w", prev_kv=True),
    pb.PutRequest(key=b"w", lease=8),
    pb.DeleteRangeRequest(key=b"w", range_end=b"\0"),
    pb.DeleteRangeRequest(key=b"w", prev_kv=True),
    txn(GET_W, PUT_W),
    txn(PUT_W, failure=[PUT_R]),
    txn(PUT_W, compare=[pb.Compare(key=b"w")]),
    txn(PUT_W, compare=[pb.Compare(key=b"r", range_end=b"\0")]),
    txn(pb.RequestOp(request_put=pb.PutRequest(key=b"w", prev_kv=True))),
    txn(pb.RequestOp(request_put=pb.PutRequest(key=b"w", lease=8))),
    txn(pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"w", prev_kv=True))),
    txn(nested(PUT_R)),
    txn(nested(nested(GET_W))),
    txn(pb.RequestOp(request_txn=pb.TxnRequest(compare=[pb.Compare(key=b"w")]))),
    pb.LeaseRevokeRequest(ID=8),
    pb.CompactionRequest(revision=1),
    pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, alarm=pb.NOSPACE),
    pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, alarm=pb.NOSPACE),
]


@pytest.fixture
def leased(users: Users) -> Users:
    """Lease 7 has a key that ann may write, lease 8 has another key."""
    for lease, key in ((7, b"w7"), (8, b"secret")):
        users.do("root", pb.LeaseGrantRequest(ID=lease, TTL=60))
        users.do("root", pb.PutRequest(key=key, lease=lease))
    return users


def test_allowed_and_refused_commands(leased: Users) -> None:
    for request in REFUSED:
        before = leased.driver.machine.state_hash()
        assert leased.do("ann", request) == PERMISSION_DENIED, request
        assert leased.driver.machine.state_hash() == before
        assert not isinstance(leased.do("root", txn(PUT_R)), Status)
    for request in ALLOWED:
        assert not isinstance(leased.do("ann", request), Status), request


def test_access_to_a_lease_is_checked_again_after_new_keys(leased: Users) -> None:
    mine, others = pb.PutRequest(key=b"w", lease=7), pb.PutRequest(key=b"secret7", lease=7)
    assert not isinstance(leased.do("ann", mine), Status)
    for by_root in (others, txn(pb.RequestOp(request_put=others))):
        leased.do("root", by_root)
        assert leased.do("ann", mine) == PERMISSION_DENIED
        assert leased.do("ann", pb.LeaseRevokeRequest(ID=7)) == PERMISSION_DENIED
        leased.do("root", pb.DeleteRangeRequest(key=b"secret7"))
        assert not isinstance(leased.do("ann", mine), Status)
    leased.apply(auth_disable=pb.AuthDisableRequest())
    leased.do("", others)
    leased.apply(auth_enable=pb.AuthEnableRequest())
    assert leased.do("ann", mine) == PERMISSION_DENIED


def test_access_to_a_lease_with_many_keys_is_cached(
    leased: Users, monkeypatch: pytest.MonkeyPatch
) -> None:
    lessor, checked = leased.driver.machine.lessor, list[bytes]()
    iter_keys = type(lessor).iter_keys

    def counted(self: Any, id: int) -> Any:
        for key in iter_keys(self, id):
            checked.append(key)
            yield key

    monkeypatch.setattr(type(lessor), "iter_keys", counted)
    for number in range(50):
        leased.do("root", pb.PutRequest(key=b"w/%d" % number, lease=7))
    leased.do("root", pb.PutRequest(key=b"secret7", lease=7))
    checked.clear()
    end, mine = pb.LeaseRevokeRequest(ID=7), pb.PutRequest(key=b"w", lease=7)
    assert leased.do("ann", end) == PERMISSION_DENIED
    assert 0 < len(checked) <= 52
    checked.clear()
    assert leased.do("ann", end) == leased.do("ann", mine) == PERMISSION_DENIED
    assert not checked
    leased.do("root", pb.DeleteRangeRequest(key=b"secret7"))
    assert not isinstance(leased.do("ann", mine), Status)
    checked.clear()
    leased.do("root", pb.PutRequest(key=b"w/more", lease=7))
    assert not isinstance(leased.do("ann", mine), Status)
    assert not checked, "a new key that ann may write does not invalidate the result"


def test_alarm_disables_no_check(leased: Users) -> None:
    """etcd 3.4 and 3.5 check no permissions while the database is full."""
    leased.do("root", pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, alarm=pb.NOSPACE))
    assert leased.do("ann", pb.DeleteRangeRequest(key=b"secret")) == PERMISSION_DENIED
    assert leased.do("ann", pb.LeaseRevokeRequest(ID=8)) == PERMISSION_DENIED
    ann = Caller(user="ann", auth_revision=leased.revision)
    assert leased.apply(ann, auth_disable=pb.AuthDisableRequest()) == PERMISSION_DENIED


def test_only_root_changes_users_and_roles(users: Users) -> None:
    kinds = [
        field.name
        for field in Command.DESCRIPTOR.oneofs_by_name["request"].fields
        if field.number >= 10 and field.name != "authenticate"
    ]
    assert len(kinds) == 11
    for caller, refusal in (
        (Caller(), USER_EMPTY),
        (Caller(user="ann", auth_revision=users.revision), PERMISSION_DENIED),
        (Caller(user="nobody", auth_revision=users.revision), PERMISSION_DENIED),
        (Caller(user="root", auth_revision=1), AUTH_OLD_REVISION),
    ):
        for kind in kinds:
            command = Command(caller=caller)
            getattr(command, kind).SetInParent()
            assert users.driver.apply(command) == refusal, kind


def test_revoked_permission_affects_later_commands(users: Users) -> None:
    put = Command(
        put=pb.PutRequest(key=b"w"), caller=Caller(user="ann", auth_revision=users.revision)
    )
    assert not isinstance(users.driver.apply(put), Status)
    revoke = pb.AuthUserRevokeRoleRequest(name="ann", role="writer")
    users.apply(user_revoke_role=revoke)
    assert users.driver.apply(put) == AUTH_OLD_REVISION
    put.caller.auth_revision = users.revision
    assert users.driver.apply(put) == PERMISSION_DENIED


def test_command_without_caller_is_refused_after_auth_enable(tmp_path: Path) -> None:
    users = Users(Driver(tmp_path / "machine"))
    put = Command(put=pb.PutRequest(key=b"a"))
    assert not isinstance(users.driver.apply(put), Status)
    users.enable()
    assert users.driver.apply(put) == USER_EMPTY
    users.driver.machine.close()


def test_commands_of_members_need_no_user(leased: Users) -> None:
    expire = Command(lease_expire=LeaseExpire(ids=[8], term=1))
    assert leased.driver.apply(expire) == (8,)
    request = pb.CompactionRequest(revision=2)
    assert not isinstance(leased.apply(Caller(member=True), compaction=request), Status)


def test_reads(leased: Users) -> None:
    authorizer = leased.driver.machine.authorizer
    ann = Caller(user="ann", auth_revision=leased.revision)
    root = Caller(user="root", auth_revision=leased.revision)
    leased.do("root", pb.LeaseGrantRequest(ID=5, TTL=60))
    leased.do("root", pb.PutRequest(key=b"r5", lease=5))
    for request, allowed in (
        (pb.RangeRequest(key=b"r", range_end=b"s"), True),
        (pb.RangeRequest(key=b"r", range_end=b"\0"), False),
        (txn(GET_R), True),
        (txn(GET_R, failure=[GET_W]), False),
        (pb.LeaseLeasesRequest(), True),
        (pb.AlarmRequest(), True),
    ):
        assert authorizer.check_read(request, ann) == (None if allowed else PERMISSION_DENIED), (
            request
        )
        assert authorizer.check_read(request, root) is None
        assert authorizer.check_read(request, Caller()) == USER_EMPTY
    assert authorizer.check_keys([b"r5"], ann) is None
    assert authorizer.check_keys([b"r5", b"w7"], ann) == PERMISSION_DENIED
    assert authorizer.check_keys([b"r5", b"w7"], root) is None
    assert authorizer.check_keys([], Caller()) == USER_EMPTY
    assert authorizer.check_lease(pb.LeaseKeepAliveRequest(ID=7), ann) is None
    assert authorizer.check_lease(pb.LeaseKeepAliveRequest(ID=5), ann) == PERMISSION_DENIED


def test_adjacent_ranges_of_several_roles_are_combined(users: Users) -> None:
    users.role("two", permission("WRITE", b"x", b"y"))
    both = pb.DeleteRangeRequest(key=b"w", range_end=b"y")
    assert users.do("ann", both) == PERMISSION_DENIED
    users.apply(user_grant_role=pb.AuthUserGrantRoleRequest(user="ann", role="two"))
    assert not isinstance(users.do("ann", both), Status)


def test_a_certificate_of_no_user_may_only_check_the_health(driver) -> None:
    users = Users(driver)
    users.enable()
    check = driver.machine.authorizer.check_read
    certificate = Caller(user="probe", auth_revision=users.revision)
    assert check(pb.AlarmRequest(), certificate) is None
    assert check(pb.RangeRequest(key=b"a"), certificate) is not None
    for refused in (Caller(), Caller(user="deleted", auth_revision=users.revision - 1)):
        assert check(pb.AlarmRequest(), refused) is not None
