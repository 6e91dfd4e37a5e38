"""Transactions on several keys: appends to lists, a bank, and a set."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.bank import check_bank
from chaos.checkers.durability import check_convergence
from chaos.checkers.listappend import check_list_append
from chaos.checkers.replay import check_replay
from chaos.checkers.sets import check_set
from chaos.history.format import Operation
from chaos.workloads.base import Check, NotApplied, Process, Setting, WorkloadOptions
from chaos.workloads.kv import KvProcess, KvWorkload
from kvstore.client import AsyncClient, Get, Put, RangeResult, mod_revision

LIST_LENGTH_MAX: Final = 40
"""A list of this length is replaced by a new one, so that reads stay short."""

STEPS_MAX: Final = 3
"""Maximum number of lists in one transaction."""

ACCOUNTS: Final = tuple(f"bank/{number}" for number in range(5))
BALANCE: Final = 100
"""Initial balance of each account."""


class OpenLists:
    """Chooses the steps of transactions for the list-append checker, on ``count`` short lists."""

    def __init__(self, count: int) -> None:
        self._open = list(range(count))
        """The lists that are not replaced yet."""
        self._lengths = dict.fromkeys(self._open, 0)

    def names(self) -> list[str]:
        """Return the names of all lists, also of those that were replaced."""
        return [f"append/{number}" for number in self._lengths]

    def choose_steps(self, process: Process[Any]) -> list[list[Any]]:
        """Return an append or a read for each of some lists."""
        count = process.rng.randint(1, min(STEPS_MAX, len(self._open)))
        steps: list[list[Any]] = []
        for number in process.rng.sample(self._open, count):
            if process.rng.random() < 0.5:
                steps.append(["append", f"append/{number}", process.unique()])
                self._count_append(number)
            else:
                steps.append(["r", f"append/{number}", None])
        return steps

    def _count_append(self, number: int) -> None:
        self._lengths[number] += 1
        if self._lengths[number] >= LIST_LENGTH_MAX and number in self._open:
            self._open.remove(number)
            self._open.append(len(self._lengths))
            self._lengths[self._open[-1]] = 0


class AppendWorkload(KvWorkload):
    """Transactions that append to lists and read them.

    A list is one value with elements separated by commas. A transaction first reads its lists, and
    then writes if none of them has changed; otherwise it is aborted.
    """

    name = "append"
    defaults = WorkloadOptions(keys=4)
    floor = LoadFloor(ok_per_s=5.0)

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        self._lists = OpenLists(setting.options.keys)

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (check_list_append, check_replay, check_convergence)

    async def step(self, process: KvProcess) -> None:
        await self._transact(process, self._lists.choose_steps(process))

    async def final_read(self, process: KvProcess) -> None:
        for name in self._lists.names():
            await self._transact(process, [["r", name, None]])

    async def _transact(self, process: KvProcess, steps: list[list[Any]]) -> None:
        keys = [key for _, key, _ in steps]
        writes = any(f == "append" for f, _, _ in steps)

        async def send(operation: Operation) -> None:
            read = await process.client.txn(then=[Get(key) for key in keys])
            lists: dict[str, list[str]] = {}
            unchanged = []
            for key, found in zip(keys, read.responses, strict=True):
                kvs = found.kvs if isinstance(found, RangeResult) else ()
                lists[key] = kvs[0].value.decode().split(",") if kvs else []
                unchanged.append(mod_revision(key) == (kvs[0].mod_revision if kvs else 0))
            operation.revision = read.header.revision
            if writes:
                puts = [
                    Put(key, ",".join([*lists[key], element]))
                    for f, key, element in steps
                    if f == "append"
                ]
                done = await process.client.txn(when=unchanged, then=puts)
                if not done.succeeded:
                    raise NotApplied("a list has changed")
                operation.revision = done.header.revision
            operation.output = [
                [f, key, lists[key] if f == "r" else element] for f, key, element in steps
            ]

        await process.attempt("txn" if writes else "read", "", send, input=steps)


class BankWorkload(KvWorkload):
    """Transfers between accounts, and reads of all accounts."""

    name = "bank"
    floor = LoadFloor(ok_per_s=5.0)

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (check_bank, check_replay, check_convergence)

    @classmethod
    async def prepare(cls, direct: Mapping[str, str]) -> dict[str, Any]:
        """Add the accounts and their total to the header, for the checker."""
        return {**await super().prepare(direct), "bank": cls.terms()}

    @classmethod
    def terms(cls) -> dict[str, Any]:
        return {"accounts": [*ACCOUNTS], "total": len(ACCOUNTS) * BALANCE}

    async def setup(self) -> None:
        await super().setup()
        async with AsyncClient([*self.setting.direct.values()]) as client:
            await client.txn(then=[Put(account, str(BALANCE)) for account in ACCOUNTS])

    async def step(self, process: KvProcess) -> None:
        if process.rng.random() < 0.4:
            await self.final_read(process)
            return
        source, target = process.rng.sample(ACCOUNTS, 2)
        amount = process.rng.randint(1, BALANCE // 4)

        async def send(operation: Operation) -> None:
            read = await process.client.txn(then=[Get(source), Get(target)])
            kvs = [found.kvs[0] for found in read.responses if isinstance(found, RangeResult)]
            from_balance, to_balance = (int(kv.value) for kv in kvs)
            if from_balance < amount:
                raise NotApplied(f"{source} has only {from_balance}")
            done = await process.client.txn(
                when=[mod_revision(kv.key) == kv.mod_revision for kv in kvs],
                then=[
                    Put(source, str(from_balance - amount)),
                    Put(target, str(to_balance + amount)),
                ],
            )
            if not done.succeeded:
                raise NotApplied("a balance has changed")
            operation.revision = done.header.revision

        request = {"from": source, "to": target, "amount": amount}
        await process.attempt("transfer", "", send, input=request)

    async def final_read(self, process: KvProcess) -> None:
        async def send(operation: Operation) -> None:
            found = await process.client.range("bank/", prefix=True)
            operation.revision = found.header.revision
            operation.output = {kv.key.decode(): int(kv.value) for kv in found.kvs}

        await process.attempt("read", "", send)


class SetWorkload(KvWorkload):
    """Additions of unique elements, each with its own key, and reads of all elements."""

    name = "set"
    defaults = WorkloadOptions(rate=150.0)
    floor = LoadFloor(ok_per_s=5.0, reads=3)

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (check_set, check_replay, check_convergence)

    async def step(self, process: KvProcess) -> None:
        if process.rng.random() < 0.07:
            await self.final_read(process)
            return
        element = process.unique()

        async def send(operation: Operation) -> None:
            operation.revision = (await process.client.put(f"set/{element}")).header.revision

        await process.attempt("add", "", send, input=element)

    async def final_read(self, process: KvProcess) -> None:
        async def send(operation: Operation) -> None:
            found = await process.client.range("set/", prefix=True, keys_only=True)
            operation.revision = found.header.revision
            operation.output = [kv.key.decode().removeprefix("set/") for kv in found.kvs]

        await process.attempt("read", "", send)
