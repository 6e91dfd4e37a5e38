"""The Lease service.

Grants and revocations are replicated. Renewals and remaining times are requests to the leader
(``kvstore.lease.expiry`` answers them), which may be repeated without harm.
"""

from __future__ import annotations

import asyncio
from itertools import zip_longest
from typing import Final

from google.protobuf.message import DecodeError

from consensus.runtime.concurrency.tasks import cancel_and_wait
from consensus.types import Consistency
from kvstore.apply.quota import LEASE_BYTES
from kvstore.auth.authenticator import token_of
from kvstore.errors import RPC_NOT_SUPPORTED_FOR_LEARNER, TIMEOUT, EtcdError
from kvstore.lease_ids import new_lease_id
from kvstore.mvcc.steps import run_in_loop
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command, LeaderRequest, LeaderResponse, LeaseRemaining
from kvstore.rpc.batches import CallBatches, PendingCall
from kvstore.rpc.context import ServerContext
from kvstore.rpc.kv import ensure_space
from kvstore.rpc.registry import Call, Service, Stream
from kvstore.rpc.renewals import SharedRenewals

RENEWALS_MAX: Final = 256
"""Renewals of one stream that share a request to the leader."""

Renewals = asyncio.Queue[int | Exception | None]
"""IDs of leases, followed by the error that ended the requests, or by None."""


class LeaseService(Service):
    """Lease on one member."""

    descriptor = pb.DESCRIPTOR.services_by_name["Lease"]

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self._shared = SharedRenewals(context.node)
        self._batches = CallBatches(self._renew_batch, lambda outcome: outcome)

    async def lease_grant(self, request: pb.LeaseGrantRequest, call: Call) -> pb.LeaseGrantResponse:
        """Create a lease, with a random ID unless the request has one."""
        lease_id = request.ID or new_lease_id()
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
        renewals: Renewals = asyncio.Queue(RENEWALS_MAX)
        with self._context.leader.required(stream.metadata):
            reader = asyncio.create_task(self._read_renewals(stream, renewals))
            try:
                while True:
                    items = [await renewals.get()]
                    items += [renewals.get_nowait() for _ in range(renewals.qsize())]
                    await self._renew_all(stream, [item for item in items if isinstance(item, int)])
                    if items[-1] is None:
                        return
                    if isinstance(items[-1], Exception):
                        raise items[-1]
            finally:
                await cancel_and_wait(reader)

    async def lease_keep_alive_first_message(
        self, request: pb.LeaseKeepAliveRequest, call: Call
    ) -> pb.LeaseKeepAliveResponse:
        """Renew a live lease. After any error, ``lease_keep_alive`` gets the request."""
        context, machine = self._context, self._context.machine
        if context.is_learner:
            raise EtcdError(RPC_NOT_SUPPORTED_FOR_LEARNER)
        context.leader.check(call.metadata)
        await context.authenticator.sync_token(call)
        if machine.auth.enabled:
            await context.authenticator.authorize(call, machine.authorizer.check_lease, request)
        (response,) = await self._renew_batch([request.ID])
        if isinstance(response, EtcdError):
            raise response
        return pb.LeaseKeepAliveResponse.FromString(response)

    def lease_keep_alive_shortcut(self, request: bytes, call: PendingCall) -> bool:
        """Do ``lease_keep_alive_first_message`` in a batch."""
        context = self._context
        if not context.allows_shortcuts() or context.machine.auth.enabled:
            return False
        if token_of(call.info.metadata) is not None:  # This member may not know the users yet.
            return False
        try:
            self._batches.add(pb.LeaseKeepAliveRequest.FromString(request).ID, call)
        except DecodeError:
            return False
        return True

    async def _renew_batch(self, ids: list[int]) -> list[bytes | EtcdError]:
        # The header is from before the renewal, so that its revision has the lease's keys.
        response = pb.LeaseKeepAliveResponse(header=self._context.header())
        outcomes: list[bytes | EtcdError] = []
        for lease_id, ttl_s in zip_longest(ids, await self._shared.try_renew(ids)):
            response.ID, response.TTL = lease_id, ttl_s or 0
            outcomes.append(response.SerializeToString() if ttl_s else EtcdError(TIMEOUT))
        return outcomes

    async def _read_renewals(
        self, stream: Stream[pb.LeaseKeepAliveRequest], renewals: Renewals
    ) -> None:
        """Queue the requests that the caller may make, while earlier ones are at the leader."""
        machine = self._context.machine
        try:
            async for request in stream:
                if machine.auth.enabled:
                    check = machine.authorizer.check_lease
                    await self._context.authenticator.authorize(stream, check, request)
                await renewals.put(request.ID)
        except Exception as error:
            await renewals.put(error)
        else:
            await renewals.put(None)

    async def _renew_all(self, stream: Stream[pb.LeaseKeepAliveRequest], ids: list[int]) -> None:
        """Renew leases, and send the responses in the same order."""
        while ids:
            # The header is from before the renewal, so that its revision has the lease's keys.
            response = pb.LeaseKeepAliveResponse(header=self._context.header())
            first = pb.LeaseKeepAliveRequest(ID=ids[0])
            answer = await self._ask_leader(
                LeaderRequest(keep_alive=first, more_keep_alives=ids[1:])
            )
            responses = []
            for lease_id, ttl_s in zip(
                ids, (answer.granted_ttl_s, *answer.more_ttls_s), strict=False
            ):
                response.ID, response.TTL = lease_id, ttl_s
                responses.append(response.SerializeToString())
            await stream.send_all(responses)
            del ids[: len(responses)]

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
        keys: list[bytes] = await run_in_loop(machine.lessor.keys_steps(lease_id))
        await context.authenticator.authorize(call, machine.authorizer.check_keys, keys)
        return keys

    async def _ask_leader(self, request: LeaderRequest) -> LeaderResponse:
        node, timeout_s = self._context.node, self._context.request_timeout_s
        return LeaderResponse.FromString(
            await node.ask_leader(request.SerializeToString(), timeout_s)
        )
