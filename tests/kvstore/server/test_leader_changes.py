"""The leader is killed, frozen, or transfers leadership under load: no call fails.

The gRPC clients do not repeat calls, like those of a kube-apiserver.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any

import grpc
import pytest

from kvstore.errors import TIMEOUT
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.clusters import Cluster, MemberProcess, Program
from tests.interop import require_program
from tests.kvstore.grpc_api import Api
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

WRITERS, READERS = 8, 4
CALL_TIMEOUT_S = 30.0
PATIENCE_S = 60.0


class Load:
    """Repeats calls to some members, and records errors."""

    def __init__(self, members: list[MemberProcess]) -> None:
        self.apis = [Api(member.client) for member in members]
        self.done = 0
        self.failed: list[str] = []
        self.unknown: list[str] = []
        self._stopping = False
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Start writes, reads and lease renewals."""
        for number, api in enumerate(self.apis):
            lease = (await api.grant(600)).ID
            calls = [
                *(("KV/Put", pb.PutRequest(key=b"%d-%d" % (number, n))) for n in range(WRITERS)),
                *[("KV/Range", pb.RangeRequest(key=b"%d-0" % number))] * READERS,
                ("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease)),
            ]
            self._tasks += [asyncio.create_task(self._repeat(api, *each)) for each in calls]
            self._tasks.append(asyncio.create_task(self._renew(api, lease)))
        await self.more()

    async def more(self, count: int = 300) -> None:
        """Wait until so many more calls were answered."""
        wanted = self.done + count
        await wait_until(lambda: self.done >= wanted, PATIENCE_S, f"{count} more answers")

    async def stop(self) -> None:
        """Stop, and wait for the last responses."""
        self._stopping = True
        await asyncio.gather(*self._tasks)
        for api in self.apis:
            await api.channel.close()

    async def call(self, api: Api, method: str, request: Any) -> None:
        """Make one call."""
        response = getattr(pb, type(request).__name__.replace("Request", "Response"))
        await self._count(method, lambda: api.call(method, request, response, CALL_TIMEOUT_S))

    async def _repeat(self, api: Api, method: str, request: Any) -> None:
        while not self._stopping:
            await self.call(api, method, request)

    async def _renew(self, api: Api, lease: int) -> None:
        stream = api.keep_alive()

        async def renew() -> None:
            await stream.write(pb.LeaseKeepAliveRequest(ID=lease))
            assert (await stream.read()).TTL == 600

        while not self._stopping and not stream.done():
            await self._count("Lease/LeaseKeepAlive", renew)
        await stream.done_writing()

    async def _count(self, method: str, call: Callable[[], Awaitable[object]]) -> None:
        try:
            await call()
            self.done += 1
        except grpc.aio.AioRpcError as error:
            text = f"{method}: {error.code().name}: {error.details()}"
            # The outcome of the old leader's last calls may be unknown.
            unknown = error.details() == TIMEOUT.message and method == "KV/Put"
            (self.unknown if unknown else self.failed).append(text)


async def leader_of(members: list[MemberProcess]) -> MemberProcess:
    """Return the leader on which these members agree."""
    found: list[MemberProcess] = []

    async def agreed() -> bool:
        said = []
        for member in members:
            async with Api(member.client) as api:
                said.append(await api.member_status())
        found[:] = [
            member
            for member, status in zip(members, said, strict=True)
            if {each.leader for each in said} == {status.header.member_id}
        ]
        return bool(found)

    await wait_until(agreed, PATIENCE_S, "one leader")
    return found[0]


@pytest.mark.parametrize("engine", ["native", "pysyncobj"])
async def test_no_call_fails_during_a_change_of_leader(tmp_path: Path, engine: str) -> None:
    with Cluster(Program.kvstore(engine), tmp_path) as cluster:
        leader = await leader_of(cluster.members)
        others = [member for member in cluster.members if member is not leader]
        load = Load(cluster.members)
        await load.start()
        # It is frozen; when it goes on, it has been replaced.
        assert leader.process is not None
        leader.process.send_signal(signal.SIGSTOP)
        await leader_of(others)
        await load.more()
        leader.process.send_signal(signal.SIGCONT)
        await load.more()
        # Leadership is handed over, to and fro.
        for _ in range(2):
            now = await leader_of(cluster.members)
            target = next(member for member in cluster.members if member is not now)
            async with Api(now.client) as api, Api(target.client) as to:
                target_id = (await to.member_status()).header.member_id
                move = pb.MoveLeaderRequest(targetID=target_id)
                await load.call(api, "Maintenance/MoveLeader", move)
            await load.more()
        await load.stop()
        # It is killed.
        leader = await leader_of(cluster.members)
        last = Load([member for member in cluster.members if member is not leader])
        await last.start()
        cluster.kill(leader)
        await last.more()
        await last.stop()
        assert load.failed + last.failed == []
        unknown = load.unknown + last.unknown
        assert len(unknown) <= WRITERS, unknown  # what one leader had taken when it was frozen


@pytest.mark.parametrize("program", ["kvstore", pytest.param("etcd", marks=pytest.mark.interop)])
async def test_calls_wait_for_a_leader_as_long_as_in_etcd(tmp_path: Path, program: str) -> None:
    """With two of three members frozen, a call ends by its deadline or with a new leader."""
    if program == "etcd":
        require_program("etcd")
    make = Program.etcd if program == "etcd" else Program.kvstore
    with Cluster(make(), tmp_path) as cluster:
        leader = await leader_of(cluster.members)
        others = [each.process for each in cluster.members if each is not leader and each.process]
        async with Api(leader.client) as api:
            lease = (await api.grant(600)).ID
            for process in others:
                process.send_signal(signal.SIGSTOP)

            async def lost() -> bool:
                return not (await api.member_status()).leader

            await wait_until(lost, PATIENCE_S, "the leader steps down")
            calls: list[Coroutine[Any, Any, Any]] = [api.put(b"a"), api.grant(600)]
            if program == "kvstore":  # etcd answers "leader changed", and its clients ask again
                calls += [api.count(b"a"), api.time_to_live(lease)]
            tasks = [asyncio.create_task(call) for call in calls]
            with pytest.raises(grpc.aio.AioRpcError) as late:
                await api.call("KV/Put", pb.PutRequest(key=b"b"), pb.PutResponse, timeout_s=0.5)
            assert "deadline exceeded" in str(late.value.details()).lower()
            assert not any(task.done() for task in tasks)
            for process in others:
                process.send_signal(signal.SIGCONT)
            await asyncio.gather(*tasks)
