"""The Election service: the head of the queue with the election's name is the leader."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import mvccpb_pb2 as mvcc
from kvstore.pb import v3electionpb_pb2 as electionpb
from kvstore.rpc.registry import Call, Service, Stream
from kvstore.rpc.wait_queue import WaitQueue, delete, entries_by_age, unknown_error

SESSION_EXPIRED: Final = "election: session is expired"
NO_LEADER: Final = "election: no leader"
NOT_LEADER: Final = "election: not leader"
MISSING_LEADER: Final = '"leader" field must be provided'


class ElectionService(Service):
    """Election on one member."""

    descriptor = electionpb.DESCRIPTOR.services_by_name["Election"]

    def __init__(self, queue: WaitQueue) -> None:
        self._queue = queue

    async def campaign(
        self, request: electionpb.CampaignRequest, call: Call
    ) -> electionpb.CampaignResponse:
        """Wait until the candidate is the leader."""
        entry, _ = await self._queue.wait_for_head(
            request.name, request.lease, request.value, SESSION_EXPIRED, call
        )
        leader = electionpb.LeaderKey(
            name=request.name, key=entry.key, rev=entry.create_revision, lease=entry.lease
        )
        return electionpb.CampaignResponse(header=entry.header, leader=leader)

    async def proclaim(
        self, request: electionpb.ProclaimRequest, call: Call
    ) -> electionpb.ProclaimResponse:
        """Change the leader's value."""
        leader = request.leader
        put = pb.PutRequest(
            key=leader.key, value=request.value, lease=leader.lease, ignore_lease=not leader.lease
        )
        response = await self._if_leader(request, pb.RequestOp(request_put=put), call)
        if not response.succeeded:
            raise unknown_error(NOT_LEADER)
        return electionpb.ProclaimResponse(header=response.header)

    async def leader(
        self, request: electionpb.LeaderRequest, call: Call
    ) -> electionpb.LeaderResponse:
        """Return the current leader."""
        found = await self._queue.read(entries_by_age(request.name), call)
        if not found.kvs:
            raise unknown_error(NO_LEADER)
        return electionpb.LeaderResponse(header=found.header, kv=found.kvs[0])

    async def resign(
        self, request: electionpb.ResignRequest, call: Call
    ) -> electionpb.ResignResponse:
        """End the leadership, if the caller is the leader."""
        response = await self._if_leader(request, delete(request.leader.key), call)
        return electionpb.ResignResponse(header=response.header)

    async def observe(self, stream: Stream[electionpb.LeaderRequest]) -> None:
        """Send the current leader, and each change of the leader or its value."""
        async for request in stream:
            while True:
                async with aclosing(self._leader_values(request.name, stream)) as values:
                    async for header, kv in values:
                        await stream.send(electionpb.LeaderResponse(header=header, kv=kv))

    async def _if_leader(
        self,
        request: electionpb.ProclaimRequest | electionpb.ResignRequest,
        operation: pb.RequestOp,
        call: Call,
    ) -> pb.TxnResponse:
        """Run an operation if the request's leader still exists."""
        if not request.HasField("leader"):
            raise unknown_error(MISSING_LEADER)
        exists = pb.Compare(
            target=pb.Compare.CREATE, key=request.leader.key, create_revision=request.leader.rev
        )
        return await self._queue.txn(pb.TxnRequest(compare=[exists], success=[operation]), call)

    async def _leader_values(
        self, name: bytes, call: Call
    ) -> AsyncGenerator[tuple[pb.ResponseHeader, mvcc.KeyValue]]:
        """Wait for a leader, and yield its values until its key is deleted."""
        found = await self._queue.read_repeatedly(entries_by_age(name), call)
        header, leader = found.header, found.kvs[0] if found.kvs else None
        if leader is None:
            async with aclosing(
                self._queue.changes(name + b"/", name + b"0", header.revision, call)
            ) as candidates:
                async for header, event in candidates:
                    if event.type == mvcc.Event.PUT:
                        leader = event.kv
                        header.revision = leader.mod_revision
                        break
                else:
                    return
        yield header, leader
        async with aclosing(self._queue.changes(leader.key, b"", header.revision, call)) as changes:
            async for header, event in changes:
                if event.type == mvcc.Event.DELETE:
                    return
                yield header, event.kv
