"""The status of all members, and maintenance that must run on a particular one."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Any, Final

from google.protobuf.json_format import MessageToDict

from consensus import __version__
from consensus.engine import Engine
from kvstore.cluster.identity import to_node_id
from kvstore.console.activity import count_requests
from kvstore.console.arguments import UINT64, Arguments, Json
from kvstore.console.calls import UserCalls
from kvstore.console.remote import RemoteMembers, unavailable
from kvstore.errors import MEMBER_NOT_FOUND, NO_LEADER, Code, EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb

STATUS: Final = "Maintenance/Status"
STATUS_TIMEOUT_S: Final = 3.0
MAINTENANCE_TIMEOUT_S: Final = 600.0


class ClusterOperations:
    """Requests name members by ID. Only the client URLs in the member list are ever called."""

    def __init__(
        self,
        remote: RemoteMembers,
        engine: Engine,
        render_metrics: Callable[[], Awaitable[tuple[bytes, bytes]]],
    ) -> None:
        self._engine = engine
        self._render_metrics = render_metrics
        self._remote = remote

    async def members(self, calls: UserCalls, _: Arguments) -> Json:
        """Return each member with its "status" or an "error". This needs no quorum.

        Where they are known, it also has its "release" and its numbers of "requests".
        """
        listed = await calls.unary("Cluster/MemberList")
        releases = {**(self._engine.peer_releases() or {}), self._engine.node_id: __version__}

        async def describe(member: pb.Member) -> Json:
            entry = MessageToDict(member)
            entry["local"] = listed.header.member_id == member.ID
            entry["release"] = releases.get(to_node_id(member.ID))
            try:
                if entry["local"]:
                    status = await calls.unary(STATUS)
                    page, _ = await self._render_metrics()
                    entry["requests"] = count_requests(page.decode())
                else:
                    url, status = await self._reach(calls, member)
                    with contextlib.suppress(EtcdError):
                        text = await self._remote.metrics(url, STATUS_TIMEOUT_S)
                        entry["requests"] = count_requests(text)
                entry["status"] = MessageToDict(status, preserving_proto_field_name=True)
            except EtcdError as error:
                entry["error"] = {"code": error.status.code, "message": error.status.message}
            return entry

        # The leader is asked first, so that writes between the calls do not appear as lag.
        leader = (await calls.unary(STATUS)).leader
        members = [await describe(each) for each in listed.members if leader == each.ID]
        others = [describe(each) for each in listed.members if leader != each.ID]
        return {"members": members + await asyncio.gather(*others)}

    async def defragment(self, calls: UserCalls, arguments: Arguments) -> Json:
        """Defragment the member "id"."""
        await self._call(calls, arguments.number("id", UINT64), "Maintenance/Defragment")
        return {}

    async def move_leader(self, calls: UserCalls, arguments: Arguments) -> Json:
        """Ask the leader to transfer leadership to the member "id"."""
        target = arguments.number("id", UINT64)
        leader = (await calls.unary(STATUS)).leader
        if not leader:
            raise EtcdError(NO_LEADER)
        await self._call(calls, leader, "Maintenance/MoveLeader", targetID=target)
        return {}

    async def _call(self, calls: UserCalls, member_id: int, name: str, **fields: Any) -> None:
        listed = await calls.unary("Cluster/MemberList")
        member = next((each for each in listed.members if member_id == each.ID), None)
        if member is None:
            raise EtcdError(MEMBER_NOT_FOUND)
        if member_id == listed.header.member_id:
            await calls.unary(name, **fields)
        else:
            url, _ = await self._reach(calls, member)
            await self._remote.call(calls, url, name, MAINTENANCE_TIMEOUT_S, **fields)

    async def _reach(self, calls: UserCalls, member: pb.Member) -> tuple[str, pb.StatusResponse]:
        """Return a URL at which a member answers, and its status."""
        failure = unavailable(f"member {member.ID:x}", "it has no client URL")
        encrypted = [url for url in member.clientURLs if url.startswith("https://")]
        for url in encrypted or member.clientURLs:
            try:
                status = await self._remote.call(calls, url, STATUS, STATUS_TIMEOUT_S)
            except EtcdError as error:
                if error.status.code is not Code.UNAVAILABLE:
                    raise
                failure = error
                continue
            if status.header.member_id == member.ID:
                return url, status
            failure = unavailable(url, "another member answers; check --advertise-client-urls")
        raise failure
