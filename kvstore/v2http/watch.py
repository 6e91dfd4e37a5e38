"""``GET /v2/keys/KEY?wait=true``: the next event, or with ``stream=true`` all events."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Sequence

from consensus.errors import ConsensusError
from consensus.runtime.prefixes import common_prefix
from consensus.types import Consistency
from kvstore.errors import EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import mvccpb_pb2 as mvcc
from kvstore.v2.errors import INDEX_CLEARED, V2Error
from kvstore.v2.leases import is_directory_lease
from kvstore.v2.nodes import Event, TreeNode
from kvstore.v2.paths import is_hidden, marker, range_end
from kvstore.v2http.encoding import encode_event
from kvstore.v2http.options import Options
from kvstore.v2http.request import Request
from kvstore.watch import WatchHub, WatchStream


async def serve_watch(request: Request, options: Options, hub: WatchHub) -> None:
    """Send the response header at once, and events until the watch or the connection ends."""
    context, key = request.context, options.key
    end = range_end(key) if options.recursive else marker(key) + b"\0"
    check = context.machine.authorizer.check_read
    await context.authenticator.authorize(request, check, pb.RangeRequest(key=key, range_end=end))
    store = context.machine.store
    index = store.current_revision
    start = options.wait_index or index + 1
    if start < store.compact_revision:
        cause = f"the requested history has been cleared [{store.compact_revision}/{start}]"
        raise V2Error(INDEX_CLEARED, cause, index)
    await request.start_stream(index)
    create = pb.WatchCreateRequest(key=key, range_end=end, start_revision=start, prev_kv=True)
    stream = WatchStream(hub, context.watch_authorization(request))
    disconnected = asyncio.create_task(request.wait_disconnected())
    disconnected.add_done_callback(lambda _: stream.close())
    try:
        with context.authenticator.pin_token(request):
            await stream.handle(pb.WatchRequest(create_request=create))
            await _send_events(request, options, stream)
    finally:
        disconnected.cancel()
        stream.close()
    await request.end_stream()


async def _send_events(request: Request, options: Options, stream: WatchStream) -> None:
    async for responses in stream.responses():
        for response in map(pb.WatchResponse.FromString, responses):
            if response.canceled:
                return  # The client asks again, and then gets the error.
            changes = (each for each in response.events if _is_watched(each, options.key))
            for _, revision in itertools.groupby(changes, lambda each: each.kv.mod_revision):
                for event in await _events_of(request, list(revision)):
                    await request.send_line(await encode_event(request, event))
                    if not options.stream:
                        return


def _is_watched(change: mvcc.Event, key: bytes) -> bool:
    changed, lease = change.kv.key, change.kv.lease
    if is_directory_lease(lease) and change.prev_kv.lease == lease:  # a refresh
        return False
    return changed == key or (changed.startswith(marker(key)) and not is_hidden(changed, key))


async def _events_of(request: Request, changes: Sequence[mvcc.Event]) -> list[Event]:
    """Return the events of one revision: only one if it has deleted a whole directory."""
    if len(changes) > 1 and all(change.type == change.DELETE for change in changes):
        index = changes[0].kv.mod_revision
        common = common_prefix([change.kv.key + b"/" for change in changes])
        directory = (common or b"").rpartition(b"/")[0]
        rest = pb.RangeRequest(
            key=marker(directory), range_end=range_end(directory), revision=index, count_only=True
        )
        if not (await request.context.read(rest, Consistency.SERIALIZABLE, request)).count:
            previous = TreeNode.directory(directory or b"/", changes[0].prev_kv)
            return [await _deletion(request, index, previous)]
    return [await _event_of(request, change) for change in changes]


async def _event_of(request: Request, change: mvcc.Event) -> Event:
    node, index = TreeNode.of(change.kv), change.kv.mod_revision
    previous = TreeNode.of(change.prev_kv) if change.HasField("prev_kv") else None
    if change.type == change.PUT:
        return Event("set", index, node, previous)
    return await _deletion(request, index, previous or node)


async def _deletion(request: Request, index: int, previous: TreeNode) -> Event:
    has_expired = previous.lease and await _has_expired(request, previous.lease)
    return Event.deletion("expire" if has_expired else "delete", index, previous)


async def _has_expired(request: Request, lease: int) -> bool:
    context = request.context
    if not context.machine.lessor.exists(lease):
        return True
    # The leader removes a directory before it revokes the lease.
    if is_directory_lease(lease) and context.node.status().engine.leader is not None:
        with contextlib.suppress(ConsensusError, EtcdError):
            return bool((await request.invoke(pb.LeaseTimeToLiveRequest(ID=lease))).TTL <= 0)
    return False
