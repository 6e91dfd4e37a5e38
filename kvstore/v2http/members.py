"""/v2/members, /v2/machines and /v2/stats: the cluster as v2 clients discover it."""

from __future__ import annotations

import json
import re
from typing import Any, Final

from consensus.errors import MemberWasRemoved
from kvstore.cluster.identity import to_member_id
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.v2http.request import HttpError, Request

MEMBER_ID: Final = re.compile("[0-9a-fA-F]{1,16}")


async def serve_members(request: Request, name: str) -> None:
    """List or add members; show the leader; update or remove the member with the ID ``name``."""
    if not name:
        request.allow("GET", "POST")
        if request.method == "GET":
            await request.respond(200, {"members": list(map(_encode, await _members(request)))})
        else:
            added = await request.invoke(pb.MemberAddRequest(peerURLs=await _peer_urls(request)))
            await request.respond(201, _encode(added.member))
    elif name == "leader":
        request.allow("GET")
        leaders = [each for each in await _members(request) if _leader(request) == each.ID]
        if not leaders:
            raise HttpError(503, "During election")
        await request.respond(200, _encode(leaders[0]))
    elif MEMBER_ID.fullmatch(name):
        request.allow("PUT", "DELETE")
        try:
            await request.invoke(
                pb.MemberUpdateRequest(ID=int(name, 16), peerURLs=await _peer_urls(request))
                if request.method == "PUT"
                else pb.MemberRemoveRequest(ID=int(name, 16))
            )
        except MemberWasRemoved:
            # etcd's v2 client takes this status as the success of a repeated removal.
            raise HttpError(410, f"Member permanently removed: {name}") from None
        await request.respond(204, b"")
    else:
        raise HttpError(404, f"No such member: {name}")


async def serve_machines(request: Request) -> None:
    """List the client URLs of all members."""
    request.allow("GET", "HEAD")
    urls = sorted(url for member in await _members(request) for url in member.clientURLs)
    await request.respond(200, ", ".join(urls).encode())


async def serve_stats(request: Request, name: str) -> None:
    """Show the role of this member ("self"), or on the leader its followers ("leader")."""
    request.allow("GET")
    names = {member.ID: member.name for member in await _members(request)}
    own, leader = request.context.identity.member_id, _leader(request)
    stats: dict[str, Any]
    if name == "self":
        stats = {
            "name": names.get(own, ""),
            "id": f"{own:x}",
            "state": "StateLeader" if own == leader else "StateFollower",
            "leaderInfo": {"leader": f"{leader:x}"},
        }
    elif name != "leader":
        raise HttpError(404, "there are /v2/stats/self and /v2/stats/leader; see also /metrics")
    elif own == leader:
        stats = {"leader": f"{own:x}", "followers": {f"{id:x}": {} for id in names if id != own}}
    else:
        raise HttpError(403, "not current leader")
    await request.respond(200, stats)


def _leader(request: Request) -> int:
    return to_member_id(request.context.node.status().engine.leader)


async def _members(request: Request) -> list[pb.Member]:
    return list((await request.invoke(pb.MemberListRequest())).members)


def _encode(member: pb.Member) -> dict[str, Any]:
    return {
        "id": f"{member.ID:x}",
        "name": member.name,
        "peerURLs": list(member.peerURLs),
        "clientURLs": list(member.clientURLs),
    }


async def _peer_urls(request: Request) -> list[str]:
    if not request.metadata.get(b"content-type", b"").lower().startswith(b"application/json"):
        raise HttpError(415, "the content type must be application/json")
    try:
        return list(pb.Member(peerURLs=json.loads(await request.body())["peerURLs"]).peerURLs)
    except ValueError, TypeError, KeyError, RecursionError:
        raise HttpError(400, 'the body must be {"peerURLs": ["URL", ...]}') from None
