"""The rules of ``validate``; ``test_oracle`` compares the texts with etcd's."""

from __future__ import annotations

import random
from typing import Any

import pytest

from kvstore.errors import (
    DUPLICATE_KEY,
    EMPTY_KEY,
    INVALID_SORT_OPTION,
    KEY_NOT_FOUND,
    LEASE_PROVIDED,
    TOO_MANY_OPS,
    VALUE_PROVIDED,
    Status,
)
from kvstore.mvcc import validate
from kvstore.pb.etcdserverpb_pb2 import (
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)


def put(key: bytes, **fields: Any) -> RequestOp:
    return RequestOp(request_put=PutRequest(key=key, **fields))


def delete(key: bytes, end: bytes = b"") -> RequestOp:
    return RequestOp(request_delete_range=DeleteRangeRequest(key=key, range_end=end))


def txn(success: list[RequestOp], failure: list[RequestOp] | None = None) -> RequestOp:
    return RequestOp(request_txn=TxnRequest(success=success, failure=failure or []))


def read(key: bytes) -> RequestOp:
    return RequestOp(request_range=RangeRequest(key=key))


def test_single_requests() -> None:
    unknown: Any = 7
    assert validate.validate_range(RangeRequest()) == EMPTY_KEY
    assert validate.validate_range(RangeRequest(key=b"a")) is None
    for field in ("sort_order", "sort_target"):
        request = RangeRequest(key=b"a", **{field: unknown})
        assert validate.validate_range(request) == INVALID_SORT_OPTION
    assert validate.validate_put(PutRequest(value=b"v")) == EMPTY_KEY
    assert validate.validate_put(PutRequest(key=b"a", value=b"v")) is None
    assert (
        validate.validate_put(PutRequest(key=b"a", value=b"v", ignore_value=True)) == VALUE_PROVIDED
    )
    assert validate.validate_put(PutRequest(key=b"a", ignore_value=True)) is None
    assert validate.validate_put(PutRequest(key=b"a", lease=1, ignore_lease=True)) == LEASE_PROVIDED
    assert validate.validate_delete_range(DeleteRangeRequest()) == EMPTY_KEY


@pytest.mark.parametrize(
    ("operations", "expected"),
    [
        ([put(b"a"), put(b"b")], None),
        ([put(b"a"), put(b"a")], DUPLICATE_KEY),
        ([put(b"a"), delete(b"a")], DUPLICATE_KEY),
        ([delete(b"a", b"c"), put(b"b")], DUPLICATE_KEY),
        ([delete(b"a", b"c"), put(b"c")], None),
        ([delete(b"a", b"\0"), put(b"c")], None),
        ([delete(b"a"), delete(b"a")], None),
        ([read(b"a"), put(b"a")], None),
        ([put(b"a"), txn([put(b"a")])], DUPLICATE_KEY),
        ([put(b"a"), txn([], [delete(b"a")])], DUPLICATE_KEY),
        ([delete(b"a"), txn([put(b"a")])], DUPLICATE_KEY),
        ([txn([put(b"a")], [put(b"a")])], None),
        ([txn([put(b"a")], [delete(b"a")])], None),
        ([txn([put(b"a")]), txn([], [put(b"a")])], DUPLICATE_KEY),
        ([txn([delete(b"a")]), txn([put(b"a")])], DUPLICATE_KEY),
        ([txn([put(b"a")]), txn([delete(b"a")])], None),
        ([txn([txn([put(b"a")])]), put(b"a")], DUPLICATE_KEY),
        ([put(b"a"), put(b"a"), put(b"")], EMPTY_KEY),
        ([put(b"a", value=b"v", ignore_value=True)], VALUE_PROVIDED),
        ([txn([RequestOp()])], KEY_NOT_FOUND),
        ([read(b"")], EMPTY_KEY),
    ],
)
def test_branches(operations: list[RequestOp], expected: Status | None) -> None:
    assert validate.validate_txn(TxnRequest(success=operations)) == expected
    assert validate.validate_txn(TxnRequest(failure=operations)) == expected


def test_branches_do_not_conflict() -> None:
    assert validate.validate_txn(TxnRequest(success=[put(b"a")], failure=[put(b"a")])) is None


def test_nested_txns_share_the_limit_of_operations() -> None:
    def reads(count: int) -> list[RequestOp]:
        return [read(b"a")] * count

    assert validate.validate_txn(TxnRequest(success=reads(4)), 4) is None
    assert validate.validate_txn(TxnRequest(success=reads(5)), 4) == TOO_MANY_OPS
    assert validate.validate_txn(TxnRequest(compare=[Compare()] * 5), 4) == TOO_MANY_OPS
    assert validate.validate_txn(TxnRequest(compare=[Compare()]), 4) == EMPTY_KEY
    assert validate.validate_txn(TxnRequest(success=[txn(reads(3))]), 4) is None
    assert validate.validate_txn(TxnRequest(success=[txn(reads(4))]), 4) == TOO_MANY_OPS


def test_the_total_of_operations_is_limited() -> None:
    """Each branch is within the limit, but applying all would block every member for minutes."""
    tree = read(b"a")
    for _ in range(3):
        tree = txn([tree] * 10)
    assert validate.validate_txn(TxnRequest(success=[tree])) == TOO_MANY_OPS
    wide = TxnRequest(success=[txn([read(b"a")] * 100) for _ in range(5)])
    assert validate.validate_txn(wide, 128) is None


def test_a_put_conflicts_exactly_with_the_deletes_that_contain_its_key() -> None:
    chance = random.Random(1)
    keys = [b"\0", b"a", b"a\0", b"b", b"c", b"d", b"e"]
    for _ in range(1000):
        ranges = [(chance.choice(keys), chance.choice([b"", *keys])) for _ in range(4)]
        deletes = [
            RequestOp(request_delete_range=DeleteRangeRequest(key=start, range_end=end))
            for start, end in ranges
        ]
        nested = RequestOp(request_txn=TxnRequest(failure=deletes[2:]))
        key = chance.choice(keys)
        conflict = any(start <= key < end if end else start == key for start, end in ranges)
        error = validate.validate_txn(TxnRequest(success=[put(key), *deletes[:2], nested]))
        assert error == (DUPLICATE_KEY if conflict else None), (key, ranges)
