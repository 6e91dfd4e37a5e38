"""Transactions for tests of permissions."""

from __future__ import annotations

from typing import Any

from kvstore.pb import etcdserverpb_pb2 as pb

GET_W = pb.RequestOp(request_range=pb.RangeRequest(key=b"w"))
PUT_W = pb.RequestOp(request_put=pb.PutRequest(key=b"w"))
PUT_R = pb.RequestOp(request_put=pb.PutRequest(key=b"r"))


def txn(*success: pb.RequestOp, **fields: Any) -> pb.TxnRequest:
    return pb.TxnRequest(success=success, **fields)


def nested(*operations: pb.RequestOp) -> pb.RequestOp:
    return pb.RequestOp(request_txn=txn(*operations))
