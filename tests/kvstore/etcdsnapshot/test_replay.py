"""Requests in etcd's log are permitted by the rules of etcd."""

from __future__ import annotations

import pytest

from kvstore.etcdsnapshot.replay import replay
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.kvstore.apply.driver import Driver, keys_of
from tests.kvstore.auth.users import Users, permission


@pytest.mark.parametrize("strict", [False, True])
def test_a_transaction_that_old_releases_permit(driver: Driver, strict: bool) -> None:
    users = Users(driver)
    driver.call(pb.LeaseGrantRequest(ID=7, TTL=100))
    driver.put(b"other", lease=7)
    users.role("app", permission("READWRITE", b"a", b"c"))
    users.add("app", "app")
    users.enable()

    def logged(key: bytes, lease: int = 0) -> bytes:
        txn = pb.TxnRequest(success=[{"request_put": {"key": key, "lease": lease}}])
        header = b"\xa2\x06\x07\x12\x03app\x18%c" % users.revision
        return b"\x32%c%b%b" % (txn.ByteSize(), txn.SerializeToString(), header)

    uncertain = replay(
        [logged(b"a", 7), logged(b"denied"), logged(b"b")], driver.machine, strict=strict
    )
    assert uncertain == ([] if strict else [3])
    assert keys_of(driver.range(b"a", b"e")) == ([b"b"] if strict else [b"a", b"b"])
