"""Administrative calls that are repeated while other faults are active."""

from __future__ import annotations

import abc
from contextlib import suppress
from typing import Final

import attrs
import grpc

from chaos.cluster.cluster import ClusterFailed
from chaos.cluster.rpc import CallFailed, MemberClient
from chaos.nemesis.injectors.base import Injector
from kvstore.client import rpcs
from kvstore.pb import etcdserverpb_pb2 as pb

CALL_TIMEOUT_S: Final = 5.0
LEADER_TIMEOUT_S: Final = 2.0


@attrs.define(eq=False)
class AdminCall(Injector):
    """Repeats a call on all targets. Calls may fail; one that succeeds shows the effect."""

    _last: str = ""

    async def start(self) -> None:
        self.start_loop(self._repeat())

    async def _repeat(self) -> None:
        running = True
        while running:
            for target in self.targets:
                address = self.cluster.direct_addresses.get(target)
                if address is None:
                    continue  # it left the group
                with suppress(CallFailed, ClusterFailed):
                    async with MemberClient(address, CALL_TIMEOUT_S) as client:
                        self._last = await self.call(target, client) or self._last
            running = await self.sleep(self.option("every_s", float))

    @abc.abstractmethod
    async def call(self, target: str, client: MemberClient) -> str:
        """Make the call; return a description, or "" if it was not needed."""

    async def evidence(self) -> str:
        return self._last


class Compact(AdminCall):
    async def call(self, target: str, client: MemberClient) -> str:
        newest = (await client.status()).revision
        revision = newest - self.option("keep", int)
        if revision < 1:
            return ""
        try:
            return await self._compact(target, client, revision)
        except CallFailed as error:
            if error.code is not grpc.StatusCode.OUT_OF_RANGE:
                raise
        # A client had already compacted a later revision.
        return await self._compact(target, client, newest)

    async def _compact(self, target: str, client: MemberClient, revision: int) -> str:
        compaction = self.recorder.compaction(revision)
        await client.call(rpcs.COMPACT, pb.CompactionRequest(revision=revision))
        self.recorder.compacted(compaction)
        return f"{target} compacted the history before revision {revision}"


class Defragment(AdminCall):
    async def call(self, target: str, client: MemberClient) -> str:
        await client.call(rpcs.DEFRAGMENT, pb.DefragmentRequest())
        return f"{target} was defragmented"


class Snapshot(AdminCall):
    async def call(self, target: str, client: MemberClient) -> str:
        return f"{target} sent a snapshot of {await client.snapshot_bytes()} bytes"


class Transfer(AdminCall):
    """admin.transfer: the leader transfers leadership to the next member."""

    async def call(self, target: str, client: MemberClient) -> str:
        leader = await self.cluster.leader(LEADER_TIMEOUT_S)
        members = self.cluster.members
        if leader not in members:
            return ""  # it left the group
        successor = members[(members.index(leader) + 1) % len(members)]
        status = await self.cluster.status(successor)
        if status is None:
            return ""
        request = pb.MoveLeaderRequest(targetID=status.member_id)
        address = self.cluster.direct_addresses[leader]
        async with MemberClient(address, CALL_TIMEOUT_S) as leader_client:
            await leader_client.call(rpcs.MOVE_LEADER, request)
        return f"{leader} transferred leadership to {successor}"
