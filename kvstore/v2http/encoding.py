"""Events and nodes in the JSON form of the v2 API."""

from __future__ import annotations

import asyncio
import time
from typing import Any, Final

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.v2.nodes import Event, TreeNode
from kvstore.v2.paths import ROOT, is_hidden, to_text
from kvstore.v2.tree import KEYS_PER_ITERATION
from kvstore.v2http.request import Request

LEASES_AT_ONCE: Final = 100
Json = dict[str, Any]


def timestamp(seconds: float) -> str:
    """Return seconds since 1970 in the form of RFC 3339."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


async def encode_event(request: Request, event: Event) -> Json:
    """Return an event without hidden children, and with the remaining times of its nodes."""
    leased: list[tuple[int, Json]] = []
    count = 0

    async def encode(node: TreeNode) -> Json:
        nonlocal count
        if (count := count + 1) % KEYS_PER_ITERATION == 0:
            await asyncio.sleep(0)
        fields: Json = {} if node.key == ROOT else {"key": to_text(node.key)}
        if node.value is not None:
            fields["value"] = to_text(node.value)
        if node.is_directory:
            fields["dir"] = True
        if visible := [n for n in node.sorted_children() if not is_hidden(n.key, node.key)]:
            fields["nodes"] = [await encode(child) for child in visible]
        if node.modified_index:
            fields.update(modifiedIndex=node.modified_index, createdIndex=node.created_index)
        if node.lease:
            leased.append((node.lease, fields))
        return fields

    result = {"action": event.action, "node": await encode(event.node)}
    if event.previous is not None:
        result["prevNode"] = await encode(event.previous)
    await _add_times(request, leased)
    return result


async def _add_times(request: Request, leased: list[tuple[int, Json]]) -> None:
    """Add ``ttl`` and ``expiration`` if a leader answers: the request itself has succeeded."""
    if not leased or request.context.node.status().engine.leader is None:
        return
    for start in range(0, len(leased), LEASES_AT_ONCE):
        batch = leased[start : start + LEASES_AT_ONCE]
        calls = (request.invoke(pb.LeaseTimeToLiveRequest(ID=lease)) for lease, _ in batch)
        responses = await asyncio.gather(*calls, return_exceptions=True)
        for (_, fields), response in zip(batch, responses, strict=True):
            if isinstance(response, BaseException):
                return
            if response.TTL >= 0:
                ttl_s = min(response.TTL + 1, response.grantedTTL)  # v2 rounds up
                fields.update(expiration=timestamp(time.time() + ttl_s), ttl=ttl_s)
