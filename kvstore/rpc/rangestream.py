"""The RangeStream call: a Range whose keys are sent in chunks, all of one revision.

Only one chunk is in memory, and a slow client delays no compaction: as in etcd, its call fails if
its revision is compacted. The last chunk has ``header``, ``count`` and ``more``.
"""

from __future__ import annotations

import asyncio
from typing import Final

from consensus.types import Consistency
from kvstore.errors import Code, EtcdError, Status
from kvstore.mvcc.backend import lmdb_errors
from kvstore.mvcc.ranges import check_revision
from kvstore.mvcc.reader import scan_end
from kvstore.mvcc.store import Store
from kvstore.mvcc.validate import validate_range
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.fields import BytesField
from kvstore.rpc.context import ServerContext
from kvstore.rpc.registry import Stream

CHUNK_KEYS: Final = 512
"""Most keys of a chunk; it has fewer if their values exceed about 1 MiB."""
_KVS: Final = BytesField(pb.RangeResponse.KVS_FIELD_NUMBER)
SORTED: Final = Status(Code.UNIMPLEMENTED, "RangeStream does not support custom sort orders")
FILTERED: Final = Status(Code.UNIMPLEMENTED, "RangeStream does not support revision filters")


async def range_stream(context: ServerContext, stream: Stream[pb.RangeRequest]) -> None:
    """Serve one call."""
    async for request in stream:
        if refusal := validate_range(request) or _unsupported(request):
            raise EtcdError(refusal)
        consistency = Consistency.SERIALIZABLE if request.serializable else Consistency.LINEARIZABLE
        if request.count_only or request.sort_target or not request.range_end:  # one chunk
            response = await context.read(request, consistency, stream)
            await stream.send(pb.RangeStreamResponse(range_response=response))
        else:
            await context.wait_readable(consistency)
            check = context.machine.authorizer.check_read
            await context.authenticator.authorize(stream, check, request)
            await _send_chunks(context, request, stream)
        return


def _unsupported(request: pb.RangeRequest) -> Status | None:
    if request.sort_order == request.DESCEND or (request.sort_order and request.sort_target):
        return SORTED
    modified = request.min_mod_revision or request.max_mod_revision
    created = request.min_create_revision or request.max_create_revision
    return FILTERED if modified or created else None


async def _send_chunks(
    context: ServerContext, request: pb.RangeRequest, stream: Stream[pb.RangeRequest]
) -> None:
    store, header = context.machine.store, context.header()
    store.operations.ranges += 1
    if request.revision <= 0:
        request.revision = header.revision
    count = 0
    while True:
        response = pb.RangeStreamResponse()
        chunk = response.range_response
        with lmdb_errors(store.path):
            finished = _read_chunk(store, request, request.limit - count, chunk)
        count += len(chunk.kvs)
        if finished or 0 < request.limit == count:
            break
        if chunk.kvs:
            await stream.send(response)
        await asyncio.sleep(0)
    if not finished:
        request.count_only = True
        rest = await context.read(request, Consistency.SERIALIZABLE, None)
        chunk.more = rest.count > 0
        count += rest.count
    chunk.count = count
    chunk.header.CopyFrom(header)
    await stream.send(response)


def _read_chunk(
    store: Store, request: pb.RangeRequest, limit: int, chunk: pb.RangeResponse
) -> bool:
    """Add the next keys to ``chunk``, at most ``limit`` if that is positive.

    Returns whether the range has ended; otherwise ``request.key`` becomes the next key to read.
    """
    revision = request.revision
    if refusal := check_revision(store, revision):
        raise EtcdError(refusal)
    batches = store.head_batches(request.key, scan_end(request.range_end), revision, CHUNK_KEYS)
    batch = next((batch for batch in batches if batch is not None and batch[0]), None)
    if batch is None:
        return True
    names = store.record_names(*batch, revision)
    payloads = store.payloads(names[:limit] if limit > 0 else names) if names else []
    chunk.MergeFromString(_KVS.encode(payloads))
    if request.keys_only:
        for pair in chunk.kvs:
            pair.ClearField("value")
    request.key = (chunk.kvs[-1].key if len(payloads) < len(names) else batch[0][-1]) + b"\0"
    return False
