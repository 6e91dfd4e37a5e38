"""Transactions: conditions, and operations for both results.

    >>> from kvstore.client import Get, Put, Txn, value, version
    >>> await client.txn(
    ...     when=[version("/config/owner") == 0],
    ...     then=[Put("/config/owner", "me")],
    ...     otherwise=[Get("/config/owner")],
    ... )

Version, revisions and lease of a missing key are 0; comparisons of its value are false.
Transactions can be nested. All writes of a transaction have the same revision.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import attrs

from consensus.runtime.exports import declare_types
from kvstore.client.records import (
    DeleteResult,
    Header,
    PutResult,
    RangeResult,
    Text,
    key_range,
    to_bytes,
)
from kvstore.pb import etcdserverpb_pb2 as pb

# attrs copies the globals for ``__init__`` before these recursive types are defined.
declare_types(__name__, {__name__: ("Op", "TxnResult")})


@attrs.frozen(slots=True)
class Comparison:
    """A condition of a transaction, created by comparing a ``Subject``."""

    message: pb.Compare


class Subject:
    """A property of a key, or of every key in a range, for use in a condition.

    Compare it with ``==``, ``!=``, ``<`` or ``>`` (etcd has no others).
    """

    __hash__ = None  # type: ignore[assignment]

    def __init__(self, target: pb.Compare.CompareTarget, field: str, key: bytes, end: bytes):
        self._target = target
        self._field = field
        self._key = key
        self._range_end = end

    def _compare(self, result: pb.Compare.CompareResult, other: object) -> Comparison:
        message = pb.Compare(
            result=result, target=self._target, key=self._key, range_end=self._range_end
        )
        operand: Any = other
        if self._field == "value":
            if not isinstance(other, str | bytes):
                raise TypeError(f"a value compares with text or bytes, not {other!r}")
            operand = to_bytes(other)
        elif not isinstance(other, int):
            raise TypeError(f"{self._field} compares with a whole number, not {other!r}")
        setattr(message, self._field, operand)
        return Comparison(message)

    def __eq__(self, other: object) -> Comparison:  # type: ignore[override]
        return self._compare(pb.Compare.EQUAL, other)

    def __ne__(self, other: object) -> Comparison:  # type: ignore[override]
        return self._compare(pb.Compare.NOT_EQUAL, other)

    def __gt__(self, other: object) -> Comparison:
        return self._compare(pb.Compare.GREATER, other)

    def __lt__(self, other: object) -> Comparison:
        return self._compare(pb.Compare.LESS, other)


def version(key: Text, range_end: Text | None = None, *, prefix: bool = False) -> Subject:
    """Refer to the version of ``key`` in a transaction condition.

    The version counts the changes since the key was created, and is 0 if the key does not exist.
    """
    return Subject(pb.Compare.VERSION, "version", *key_range(key, range_end, prefix=prefix))


def create_revision(key: Text, range_end: Text | None = None, *, prefix: bool = False) -> Subject:
    """Refer to the revision at which ``key`` was created, in a transaction condition.

    The revision is 0 if the key does not exist.
    """
    return Subject(pb.Compare.CREATE, "create_revision", *key_range(key, range_end, prefix=prefix))


def mod_revision(key: Text, range_end: Text | None = None, *, prefix: bool = False) -> Subject:
    """Refer to the revision at which ``key`` was last modified, in a transaction condition.

    The revision is 0 if the key does not exist.
    """
    return Subject(pb.Compare.MOD, "mod_revision", *key_range(key, range_end, prefix=prefix))


def value(key: Text, range_end: Text | None = None, *, prefix: bool = False) -> Subject:
    """Refer to the value of ``key`` in a transaction condition.

    If the key does not exist, every comparison is false.
    """
    return Subject(pb.Compare.VALUE, "value", *key_range(key, range_end, prefix=prefix))


def lease(key: Text, range_end: Text | None = None, *, prefix: bool = False) -> Subject:
    """Refer to the lease ID of ``key`` in a transaction condition.

    The ID is 0 if the key has no lease.
    """
    return Subject(pb.Compare.LEASE, "lease", *key_range(key, range_end, prefix=prefix))


@attrs.frozen(slots=True)
class Put:
    """A transaction operation that stores ``value`` at ``key``.

    Args:
        lease: ID of the lease to attach the key to; 0 detaches it.
        prev_kv: return the previous key-value pair in ``PutResult.prev_kv``.
    """

    key: Text
    value: Text = b""
    lease: int = attrs.field(default=0, kw_only=True)
    prev_kv: bool = attrs.field(default=False, kw_only=True)

    def message(self) -> pb.RequestOp:
        """Return the operation as a protobuf message."""
        return pb.RequestOp(
            request_put=pb.PutRequest(
                key=to_bytes(self.key),
                value=to_bytes(self.value),
                lease=self.lease,
                prev_kv=self.prev_kv,
            )
        )


@attrs.frozen(slots=True)
class Get:
    """A transaction operation that reads ``key`` or a range of keys.

    Args:
        range_end: read all keys from ``key`` up to this key, which is excluded.
        prefix: read all keys that start with ``key``. It cannot be combined with ``range_end``.
        limit: the maximum number of keys to return, or 0 for no limit.
    """

    key: Text
    range_end: Text | None = None
    prefix: bool = attrs.field(default=False, kw_only=True)
    limit: int = attrs.field(default=0, kw_only=True)

    def message(self) -> pb.RequestOp:
        """Return the operation as a protobuf message."""
        key, end = key_range(self.key, self.range_end, prefix=self.prefix)
        return pb.RequestOp(request_range=pb.RangeRequest(key=key, range_end=end, limit=self.limit))


@attrs.frozen(slots=True)
class Delete:
    """A transaction operation that deletes ``key`` or a range of keys.

    Args:
        range_end: delete all keys from ``key`` up to this key, which is excluded.
        prefix: delete all keys that start with ``key``. It cannot be combined with ``range_end``.
        prev_kv: return the deleted keys, in ``DeleteResult.prev_kvs``.
    """

    key: Text
    range_end: Text | None = None
    prefix: bool = attrs.field(default=False, kw_only=True)
    prev_kv: bool = attrs.field(default=False, kw_only=True)

    def message(self) -> pb.RequestOp:
        """Return the operation as a protobuf message."""
        key, end = key_range(self.key, self.range_end, prefix=self.prefix)
        return pb.RequestOp(
            request_delete_range=pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=self.prev_kv)
        )


@attrs.frozen(slots=True)
class Txn:
    """An atomic transaction.

    It runs the operations in ``then`` if all conditions in ``when`` are true, and the operations in
    ``otherwise`` if not.
    """

    when: Sequence[Comparison] = ()
    then: Sequence[Op] = ()
    otherwise: Sequence[Op] = ()

    def request(self) -> pb.TxnRequest:
        """Return the transaction as a request."""
        return pb.TxnRequest(
            compare=[condition.message for condition in self.when],
            success=[op.message() for op in self.then],
            failure=[op.message() for op in self.otherwise],
        )

    def message(self) -> pb.RequestOp:
        """Return the transaction as an operation that can be nested in another transaction."""
        return pb.RequestOp(request_txn=self.request())

    def writes(self) -> bool:
        """Return whether any branch contains writes."""
        return any(
            op.writes() if isinstance(op, Txn) else not isinstance(op, Get)
            for op in (*self.then, *self.otherwise)
        )


Op = Put | Get | Delete | Txn
"""What a transaction can do."""


@attrs.frozen(slots=True)
class TxnResult:
    """The result of a transaction.

    Args:
        header: the response header. If the transaction changed any key, its ``revision`` is the
            revision of those writes.
        succeeded: True if ``then`` ran, False if ``otherwise`` ran.
        responses: one result for each operation of the branch that ran, in the same order.
    """

    header: Header
    succeeded: bool
    responses: tuple[PutResult | RangeResult | DeleteResult | TxnResult, ...]

    @classmethod
    def of(cls, message: pb.TxnResponse) -> TxnResult:
        """Create an instance from the corresponding protobuf message."""
        responses = tuple(_response(each) for each in message.responses)
        return cls(Header.of(message.header), message.succeeded, responses)


def _response(message: pb.ResponseOp) -> PutResult | RangeResult | DeleteResult | TxnResult:
    match message.WhichOneof("response"):
        case "response_put":
            return PutResult.of(message.response_put)
        case "response_range":
            return RangeResult.of(message.response_range)
        case "response_delete_range":
            return DeleteResult.of(message.response_delete_range)
        case _:
            return TxnResult.of(message.response_txn)
