"""Writes to every member of a group continuously, and records when the writes succeed."""

from __future__ import annotations

import abc
import asyncio
import contextlib
import time
from collections.abc import Sequence
from itertools import pairwise
from typing import Final, Self

import grpc

from consensus import Client, OutcomeUnknown, ProposalDropped
from kvstore.pb import etcdserverpb_pb2 as pb
from statemachines import Counter

PROBE_EVERY_S: Final = 0.01
PROBE_TIMEOUT_S: Final = 1.0
"""A write is not cancelled sooner, because servers close connections with many cancelled calls."""
TRIAL_TIMEOUT_S: Final = 30.0
SETTLED: Final = 20
"""Writes acknowledged, for each member, before a trial begins."""

PUT: Final = "/etcdserverpb.KV/Put"
STATUS: Final = "/etcdserverpb.Maintenance/Status"
MOVE_LEADER: Final = "/etcdserverpb.Maintenance/MoveLeader"


class Prober(abc.ABC):
    """Sends a write to each endpoint every 10 ms. Members are numbered as in ``endpoints``."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self.endpoints = endpoints
        self.acknowledged: list[tuple[float, float]] = []
        """(when sent, when acknowledged) of each write, in the order of the acknowledgements."""
        self._tasks: set[asyncio.Task[None]] = set()

    @abc.abstractmethod
    async def write(self, member: int) -> bool:
        """Write through one member, and return whether it has acknowledged the write."""

    @abc.abstractmethod
    async def leader(self) -> int | None:
        """Return the leader, or None unless all members agree on it."""

    @abc.abstractmethod
    async def transfer(self, leader: int) -> None:
        """Make another member the leader."""

    @abc.abstractmethod
    async def close(self) -> None:
        """Close the connections."""

    async def __aenter__(self) -> Self:
        self._tasks.add(asyncio.create_task(self._run()))
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self.close()

    async def settle(self) -> int:
        """Wait until writes succeed and the members agree on a leader, and return it."""
        async with asyncio.timeout(TRIAL_TIMEOUT_S):
            while True:
                is_serving = len(self.acknowledged) >= SETTLED * len(self.endpoints)
                if is_serving and (leader := await self.leader()) is not None:
                    return leader
                await asyncio.sleep(PROBE_EVERY_S)

    async def first_since(self, began: float) -> float:
        """Wait for a write that was sent after ``began``, and return when it was acknowledged.

        Raises:
            TimeoutError: none was acknowledged in ``TRIAL_TIMEOUT_S`` seconds.
        """
        async with asyncio.timeout(TRIAL_TIMEOUT_S):
            while True:
                for sent, answered in self.acknowledged:
                    if sent >= began:
                        return answered
                await asyncio.sleep(PROBE_EVERY_S)

    def longest_gap(self, began: float, ended: float) -> float:
        """Return the longest time without an acknowledgement between two moments."""
        times = [answered for _, answered in self.acknowledged if began < answered < ended]
        return max(later - earlier for earlier, later in pairwise([began, *times, ended]))

    async def _run(self) -> None:
        while True:
            for member in range(len(self.endpoints)):
                task = asyncio.create_task(self._probe(member))
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)
            await asyncio.sleep(PROBE_EVERY_S)

    async def _probe(self, member: int) -> None:
        sent = time.monotonic()
        if await self.write(member):
            self.acknowledged.append((sent, time.monotonic()))


class EtcdProber(Prober):
    """Sends puts to kvstore or etcd."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        super().__init__(endpoints)
        options = [("grpc.max_reconnect_backoff_ms", 50), ("grpc.initial_reconnect_backoff_ms", 20)]
        self._channels = [grpc.aio.insecure_channel(each, options=options) for each in endpoints]
        self._ids: list[int] = []

    async def write(self, member: int) -> bool:
        request = pb.PutRequest(key=b"probe", value=b"x").SerializeToString()
        with contextlib.suppress(grpc.aio.AioRpcError):
            await self._channels[member].unary_unary(PUT)(request, timeout=PROBE_TIMEOUT_S)
            return True
        return False

    async def leader(self) -> int | None:
        statuses = [
            pb.StatusResponse.FromString(await each.unary_unary(STATUS)(b""))
            for each in self._channels
        ]
        self._ids = [status.header.member_id for status in statuses]
        leader, *others = {status.leader for status in statuses}
        return self._ids.index(leader) if leader in self._ids and not others else None

    async def transfer(self, leader: int) -> None:
        request = pb.MoveLeaderRequest(targetID=self._ids[leader - 1]).SerializeToString()
        await self._channels[leader].unary_unary(MOVE_LEADER)(request, timeout=TRIAL_TIMEOUT_S)

    async def close(self) -> None:
        for channel in self._channels:
            await channel.close()


class LibraryProber(Prober):
    """Sends commands to members that serve a ``Counter``."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        super().__init__(endpoints)
        self._clients = [Client([each]) for each in endpoints]

    async def write(self, member: int) -> bool:
        with contextlib.suppress(OutcomeUnknown, ProposalDropped):
            await self._clients[member].propose(Counter.encode("add"), PROBE_TIMEOUT_S)
            return True
        return False

    async def leader(self) -> int | None:
        statuses = [each for client in self._clients for each in (await client.status()).values()]
        names = [status.get("name") for status in statuses]
        leader, *others = {status.get("leader") for status in statuses}
        return names.index(leader) if leader and leader in names and not others else None

    async def transfer(self, leader: int) -> None:
        await self._clients[leader].transfer_leadership(timeout_s=TRIAL_TIMEOUT_S)

    async def close(self) -> None:
        for client in self._clients:
            await client.close()
