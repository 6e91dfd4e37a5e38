"""Applies consecutive commands that each write one key, with one pass over each table.

Most writes are a Put, or a Txn that compares a key and puts it, as Kubernetes does. The effects and
the responses are those of ``kvstore.apply.commands``, which applies everything else.

While authentication is enabled, the encoded caller follows the request. A put that its caller may
not write ends the run, so that all refusals come from ``RequestApplier.apply``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from operator import eq, gt, lt, ne
from typing import Any, Final, TypeAlias

from google.protobuf.message import DecodeError

from consensus.types import Entry
from kvstore.auth.authorizer import Authorizer
from kvstore.auth.permissions import Access
from kvstore.lease.lessor import Lessor
from kvstore.mvcc.records import FLAGS, HEAD_SUMMARY, REVISION, TOMBSTONE, encode_change
from kvstore.mvcc.speedups import accelerated
from kvstore.mvcc.store import Store
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from kvstore.pb.fields import BytesField, first_field_end

RUN_BYTES_MAX: Final = 256 * 1024
"""Bytes of commands after which a run ends, so that the caller can begin a commit."""

PUT: Final = BytesField(Command.PUT_FIELD_NUMBER)
TXN: Final = BytesField(Command.TXN_FIELD_NUMBER)

Condition: TypeAlias = tuple[int, int, int]
"""The target and the result of a ``Compare``, and the expected number."""
SinglePut: TypeAlias = tuple[bytes, bytes, int, Condition | None]
"""Key, value and lease; for a Txn also its condition."""

OPERATORS: Final[dict[int, Callable[[Any, Any], Any]]] = {
    pb.Compare.EQUAL: eq,
    pb.Compare.GREATER: gt,
    pb.Compare.LESS: lt,
    pb.Compare.NOT_EQUAL: ne,
}

_TARGETS: Final[dict[int, tuple[str, int]]] = {
    pb.Compare.MOD: ("mod_revision", 1),
    pb.Compare.CREATE: ("create_revision", 2),
    pb.Compare.VERSION: ("version", 3),
    pb.Compare.LEASE: ("lease", 4),
}
"""The field of ``Compare`` with the expected number, and its place in ``HEAD_SUMMARY``."""
_MISSING: Final = (TOMBSTONE, 0, 0, 0, 0)
_TAGS: Final = (PUT[0][:1], TXN[0][:1])


@accelerated
def single_put(data: bytes, /) -> SinglePut | None:
    """Return the write of an encoded ``Command`` if it is a valid single put; otherwise None.

    That is a Put without options, or a Txn with one such Put and one compare of a number of the
    same key, which otherwise reads the key or does nothing. It has no caller and no unknown fields,
    and is encoded canonically.
    """
    if not data.startswith(_TAGS):
        return None
    try:
        command, plain = Command.FromString(data), Command()
    except DecodeError:
        return None
    txn, condition = command.txn, None
    if command.HasField("put"):
        put, plain_put = command.put, plain.put
    elif len(txn.compare) == len(txn.success) == 1:
        put, plain_put = txn.success[0].request_put, plain.txn.success.add().request_put
        compare = txn.compare[0]
        if compare.target not in _TARGETS or compare.result not in OPERATORS:
            return None
        field = _TARGETS[compare.target][0]
        condition = compare.target, compare.result, getattr(compare, field)
        added = plain.txn.compare.add(key=put.key, target=compare.target, result=compare.result)
        setattr(added, field, condition[2])
        if txn.failure:
            plain.txn.failure.add().request_range.key = put.key
    else:
        return None
    plain_put.key, plain_put.value, plain_put.lease = fields = put.key, put.value, put.lease
    return (*fields, condition) if put.key and plain.SerializeToString() == data else None


def _permitted_puts(authorizer: Authorizer) -> Callable[[bytes], SinglePut | None]:
    """Return ``single_put`` for commands with a caller, valid until users or roles change."""
    accesses: dict[bytes, Access | None] = {}

    def permitted_put(data: bytes) -> SinglePut | None:
        end = first_field_end(data)
        if (put := single_put(data[:end])) is None:
            return None
        if (access := accesses.get(rest := data[end:])) is None:
            command = Command.FromString(rest)
            if command.WhichOneof("request") is not None:
                return None
            access = accesses[rest] = authorizer.access(command.caller)
        if access is None or (put[3] is not None and not access.read.covers(put[0])):
            return None
        return put if authorizer.may_write(access, put[0], put[2]) else None

    return permitted_put


def apply_single_puts(
    store: Store, lessor: Lessor, authorizer: Authorizer | None, entries: Iterable[Entry]
) -> list[pb.PutResponse | pb.TxnResponse]:
    """Apply the first entries, as long as they are single puts that succeed; return responses.

    Args:
        authorizer: None if authentication is disabled.
    """
    put_of = single_put if authorizer is None else _permitted_puts(authorizer)
    revision, size = store.current_revision, 0
    responses: list[pb.PutResponse | pb.TxnResponse] = []
    records: dict[bytes, bytes] = {}
    heads: dict[bytes, bytes] = {}
    created: dict[bytes, bool] = {}
    for entry in entries:
        if size > RUN_BYTES_MAX or (put := put_of(entry.command)) is None:
            break
        key, value, lease, condition = put
        head = heads.get(key) or store.encoded_head(key)
        old = _MISSING if head is None or head[FLAGS] else HEAD_SUMMARY.unpack_from(head)
        if lease and not lessor.exists(lease):
            break
        response: pb.PutResponse | pb.TxnResponse
        if condition is None:
            response = pb.PutResponse()
        else:
            target, result, expected = condition
            if not OPERATORS[result](old[_TARGETS[target][1]], expected):
                break
            response = pb.TxnResponse()
            response.succeeded = True
            response.responses.add().response_put.header.revision = revision + 1
        response.header.revision = revision = revision + 1
        responses.append(response)
        name = REVISION.pack(revision, 0)
        records[name], heads[key] = encode_change(key, value, lease, name, head)
        size += len(entry.command)
        if old is _MISSING:
            created[key] = head is None
        if lease != old[-1]:
            if old[-1]:
                lessor.detach(old[-1], key)
            if lease:
                lessor.attach(lease, key)
    if records:
        store.append_puts(records, heads, created)
    return responses
