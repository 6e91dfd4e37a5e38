"""Locks and elections, through the client library, with a holder that is paused on purpose.

One process takes the lock again and again without keeping its lease alive, as if it were paused.
When the lease has expired and another process has written under the lock, it writes as well. With
fencing this write is refused; without fencing it succeeds, and the checker must report it. So
``lock-unfenced`` must fail.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, ClassVar, Final

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.durability import check_convergence
from chaos.checkers.fencing import check_fencing
from chaos.checkers.replay import check_replay
from chaos.history.format import Operation, Outcome
from chaos.workloads.base import Check, Helper, NotApplied, Setting, WorkloadOptions
from chaos.workloads.kv import KvProcess, KvWorkload
from kvstore.client import (
    AsyncClient,
    EtcdError,
    Leadership,
    LeaseLost,
    Lock,
    Put,
    RangeResult,
    SortOrder,
    SortTarget,
    create_revision,
)

TTL_S: Final = 2
"""Time to live of a lease, in seconds."""

PAUSED_TTL_S: Final = 1
"""The same for the paused holder, so that the others do not wait long."""

ACQUIRE_TIMEOUT_S: Final = 6.0
PAUSE_MAX_S: Final = 12.0
"""How long the paused holder waits for a write of another process."""

WRITES_MAX: Final = 3
POLL_S: Final = 0.05


class LockWorkload(KvWorkload):
    """Clients write under a lock; each write compares the fencing token in its transaction."""

    name = "lock"
    defaults = WorkloadOptions(clients=4, rate=60.0)
    floor = LoadFloor(ok_per_s=1.0, writes=5, reads=0, rate_applies=False)
    fenced: ClassVar[bool] = True
    _can_burst = False

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        self._written_token = 0
        """The highest token of a successful write."""
        self.late_writes = 0
        """Number of writes by the paused holder after it had lost the lock."""

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (check_fencing, check_replay, check_convergence)

    def helpers(self) -> Sequence[Helper[AsyncClient]]:
        return [self._run_paused_holder]

    async def step(self, process: KvProcess) -> None:
        """Acquire the lock, write a few times, and release it."""
        lock = self.contend(process)

        async def acquire(operation: Operation) -> None:
            try:
                async with asyncio.timeout(ACQUIRE_TIMEOUT_S):
                    await lock.__aenter__()
            except TimeoutError:
                raise NotApplied(f"not acquired in {ACQUIRE_TIMEOUT_S:g} s") from None
            operation.output = {"key": lock.key.decode(), "token": lock.fencing_token}

        operation = await process.attempt("acquire", "", acquire, input={"name": self.name})
        if operation.outcome is not Outcome.OK:
            return
        try:
            for _ in range(process.rng.randint(1, WRITES_MAX)):
                if lock.is_held and not self.stopping.is_set():
                    await self.write(process, lock)
        finally:
            await lock.__aexit__(None, None, None)

    def contend(self, process: KvProcess) -> Lock | Leadership:
        """Return the lock, which is not acquired yet."""
        return process.client.lock(self.name, ttl_s=TTL_S)

    async def write(self, process: KvProcess, lock: Any) -> None:
        await self._write(process, lock.key.decode(), lock.fencing_token)

    async def _write(self, process: KvProcess, key: str, token: int) -> Operation:
        value = f"{token}:{process.unique()}"

        async def send(operation: Operation) -> None:
            when = [create_revision(key) == token] if self.fenced else []
            result = await process.client.txn(when=when, then=[Put(f"{self.name}-data", value)])
            operation.output = {"applied": result.succeeded}
            operation.revision = result.header.revision if result.succeeded else 0

        request = {"name": self.name, "key": key, "token": token}
        operation = await process.attempt("write", "", send, input=request)
        if operation.outcome is Outcome.OK and operation.output["applied"]:
            self._written_token = max(self._written_token, token)
        return operation

    async def find_holder(self, process: KvProcess) -> RangeResult:
        """Return the contender whose key was created first."""
        return await process.client.range(
            f"{self.name}/", prefix=True, limit=1, sort_by=SortTarget.CREATE, order=SortOrder.ASCEND
        )

    async def _run_paused_holder(self, process: KvProcess) -> None:
        while not self.stopping.is_set():
            with suppress(EtcdError):
                await self._hold_and_pause(process)
            process.switch_member()
            await self.wait_until(asyncio.get_running_loop().time() + POLL_S)

    async def _hold_and_pause(self, process: KvProcess) -> None:
        lease = (await process.client.lease_grant(PAUSED_TTL_S)).id
        key = f"{self.name}/{lease:x}"
        entered = await process.client.txn(
            when=[create_revision(key) == 0], then=[Put(key, "", lease=lease)]
        )
        token = entered.header.revision

        async def acquire(operation: Operation) -> None:
            while True:
                found = await self.find_holder(process)
                if found.kvs and found.kvs[0].key.decode() == key:
                    break
                if (await process.client.get(key)) is None:
                    raise NotApplied("the lease expired before the lock was acquired")
                await process.client.lease_keepalive(lease)
                await asyncio.sleep(POLL_S)
            operation.output = {"key": key, "token": token}

        operation = await process.attempt("acquire", "", acquire, input={"name": self.name})
        if operation.outcome is not Outcome.OK:
            return
        loop = asyncio.get_running_loop()
        deadline = loop.time() + PAUSE_MAX_S
        while self._written_token <= token:  # paused: the lease is not kept alive
            if loop.time() > deadline or self.stopping.is_set():
                return
            await asyncio.sleep(POLL_S)
        operation = await self._write(process, key, token)
        self.late_writes += operation.outcome is Outcome.OK


class UnfencedLockWorkload(LockWorkload):
    """The same lock without fencing."""

    name = "lock-unfenced"
    fenced = False
    unsafe = "a holder that was paused for longer than its lease writes after another one has"


class ElectionWorkload(LockWorkload):
    """Candidates campaign and proclaim values; observers read the winner."""

    name = "election"
    floor = LoadFloor(ok_per_s=1.0, writes=5, reads=2, rate_applies=False)

    def helpers(self) -> Sequence[Helper[AsyncClient]]:
        return [self._run_observer] * 2

    def contend(self, process: KvProcess) -> Lock | Leadership:
        return process.client.campaign(self.name, process.unique(), ttl_s=TTL_S)

    async def write(self, process: KvProcess, lock: Any) -> None:
        value = process.unique()

        async def send(operation: Operation) -> None:
            try:
                result = await lock.proclaim(value)
            except LeaseLost:
                operation.output = {"applied": False}
                return
            operation.output = {"applied": True}
            operation.revision = result.header.revision

        request = {"name": self.name, "key": lock.key.decode(), "token": lock.fencing_token}
        await process.attempt("write", "", send, input=request)

    async def final_read(self, process: KvProcess) -> None:

        async def send(operation: Operation) -> None:
            found = await self.find_holder(process)
            operation.revision = found.header.revision
            if found.kvs:
                kv = found.kvs[0]
                operation.output = {
                    "key": kv.key.decode(),
                    "token": kv.create_revision,
                    "value": self.decode(kv.value),
                }

        await process.attempt("read", "", send, input={"name": self.name})

    async def _run_observer(self, process: KvProcess) -> None:
        pause_s = 2 / self.options.rate
        while not self.stopping.is_set():
            await self.final_read(process)
            if process.failed:
                process.switch_member()
            await self.wait_until(asyncio.get_running_loop().time() + max(pause_s, POLL_S))
