"""The Lease service.

Grants and revocations are replicated. Renewals and remaining times are requests to the leader
(``kvstore.lease.expiry`` answers them), which may be repeated without harm.
"""

from __future__ import annotations

import secrets

from consensus.types import Consistency
from kvstore.apply.quota import LEASE_BYTES
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command, LeaderRequest, LeaderResponse, LeaseRemaining
from kvstore.rpc.context import ServerContext, run_steps
from kvstore.rpc.kv import ensure_space
from kvstore.rpc.registry import Call, Service, Stream


class LeaseService(Service):
    """Lease on one member."""

    descriptor = pb.DESCRIPTOR.services_by_name["Lease"]

    def __init__(self, context: ServerContext) -> None:
        self._context = context

    async def lease_grant(self, request: pb.LeaseGrantRequest, call: Call) -> pb.LeaseGrantResponse:
        """Create a lease, with a random ID unless the request has one."""
        lease_id = request.ID or secrets.randbelow(2**63 - 1) + 1
        command = Command(lease_grant=pb.LeaseGrantRequest(TTL=request.TTL, ID=lease_id))
        await ensure_space(self._context, LEASE_BYTES, command, call)
        response: pb.LeaseGrantResponse = await self._context.replicate(command, call)
        return response

    async def lease_revoke(
        self, request: pb.LeaseRevokeRequest, call: Call
    ) -> pb.LeaseRevokeResponse:
        """Delete a lease and its keys."""
        command = Command(lease_revoke=request)
        response: pb.LeaseRevokeResponse = await self._context.replicate(command, call)
        return response

    async def lease_keep_alive(self, stream: Stream[pb.LeaseKeepAliveRequest]) -> None:
        """Renew leases; a response with the TTL 0 means that a lease does not exist."""
        context = self._context
        with context.leader.required(stream.metadata):
            async for request in stream:
                # The header is from before the renewal, so that its revision has the lease's keys.
                header = context.header()
                check = context.machine.authorizer.check_lease
                await context.authenticator.authorize(stream, check, request)
                ttl_s = await self.renew(request.ID)
                await stream.send(
                    pb.LeaseKeepAliveResponse(header=header, ID=request.ID, TTL=ttl_s)
                )

    async def renew(self, lease_id: int) -> int:
        """Renew a lease; return its TTL in seconds, or 0 if it does not exist.

        Raises:
            ConsensusError: no leader answered in time.
        """
        keep_alive = pb.LeaseKeepAliveRequest(ID=lease_id)
        response = await self._ask_leader(LeaderRequest(keep_alive=keep_alive))
        return response.granted_ttl_s if response.found else 0

    async def lease_time_to_live(
        self, request: pb.LeaseTimeToLiveRequest, call: Call
    ) -> pb.LeaseTimeToLiveResponse:
        """Return the remaining time of a lease, or -1 if it does not exist, and its keys."""
        context, machine = self._context, self._context.machine
        await context.authenticator.authorize(call, machine.auth.check_user)
        remaining = LeaderRequest(lease_remaining=LeaseRemaining(id=request.ID))
        answer = await self._ask_leader(remaining)
        response = pb.LeaseTimeToLiveResponse(ID=request.ID, TTL=-1)
        if answer.found:
            response.TTL = answer.remaining_ms // 1000
            response.grantedTTL = answer.granted_ttl_s
            if request.keys:
                await context.wait_readable(Consistency.LINEARIZABLE)
                response.keys.extend(await self._readable_keys(call, request.ID))
        response.header.CopyFrom(context.header())
        return response

    async def lease_leases(
        self, request: pb.LeaseLeasesRequest, call: Call
    ) -> pb.LeaseLeasesResponse:
        """List all leases, if the caller may read all their keys.

        Without a leader they are the leases that this member knows, as they always are in etcd.
        """
        context = self._context
        if context.node.status().engine.leader is not None:
            await context.wait_readable(Consistency.LINEARIZABLE)
        if context.machine.auth.enabled:
            await self._readable_keys(call)
        response: pb.LeaseLeasesResponse = await context.read(
            request, Consistency.SERIALIZABLE, call
        )
        return response

    async def _readable_keys(self, call: Call, lease_id: int | None = None) -> list[bytes]:
        """Return the keys of one lease or of all, if the caller may read them."""
        context, machine = self._context, self._context.machine
        keys: list[bytes] = await run_steps(machine.lessor.keys_steps(lease_id))
        await context.authenticator.authorize(call, machine.authorizer.check_keys, keys)
        return keys

    async def _ask_leader(self, request: LeaderRequest) -> LeaderResponse:
        node, timeout_s = self._context.node, self._context.request_timeout_s
        return LeaderResponse.FromString(
            await node.ask_leader(request.SerializeToString(), timeout_s)
        )
