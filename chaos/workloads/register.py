"""Workloads on registers: puts, linearizable gets and compare-and-sets on a few keys."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.durability import check_convergence, check_durability, check_explained
from chaos.checkers.linearizability import check_revisions
from chaos.history.format import Operation, Outcome
from chaos.workloads.base import Check, WorkloadOptions
from chaos.workloads.kv import KvProcess, KvWorkload
from kvstore.client import Get, Put, RangeResult, mod_revision


class RegisterWorkload(KvWorkload):
    """Puts, gets and compare-and-sets on a few keys.

    Each operation records the store's revision, so that the checker need not search.
    """

    name = "register"
    operations: ClassVar[Sequence[str]] = ("put", "get", "get", "cas")
    """Operations from which a client draws."""

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (check_durability, check_convergence, check_explained, check_revisions)

    @property
    def prefix(self) -> str:
        return f"{self.name}/"

    def random_key(self, process: KvProcess) -> str:
        return f"{self.prefix}{process.rng.randrange(self.options.keys)}"

    def encode(self, value: str) -> bytes:
        """Return the stored form of a value; the inverse of ``decode``."""
        return value.encode()

    async def step(self, process: KvProcess) -> None:
        key = self.random_key(process)
        f = process.rng.choice(self.operations)
        seen: int = process.memory.get(key, 0)
        if f == "get":
            operation = await self.get(process, key)
        elif f == "put":
            operation = await self.put(process, key)
        else:
            operation = await self.compare_and_set(process, key, seen)
        if operation.outcome is Outcome.OK:
            process.memory[key] = operation.revision if operation.wrote else operation.seen_revision

    async def final_read(self, process: KvProcess) -> None:
        for number in range(self.options.keys):
            await self.get(process, f"{self.prefix}{number}")

    async def get(self, process: KvProcess, key: str) -> Operation:

        async def send(operation: Operation) -> None:
            self._add_read(operation, await process.client.range(key))

        return await process.attempt("get", key, send)

    async def put(self, process: KvProcess, key: str) -> Operation:
        value = process.unique()

        async def send(operation: Operation) -> None:
            operation.revision = (await process.client.put(key, self.encode(value))).header.revision

        return await process.attempt("put", key, send, value=value)

    async def compare_and_set(self, process: KvProcess, key: str, expected: int) -> Operation:
        """Write a unique value if the key was last modified at ``expected``, else read it."""
        value = process.unique()

        async def send(operation: Operation) -> None:
            result = await process.client.txn(
                when=[mod_revision(key) == expected],
                then=[Put(key, self.encode(value))],
                otherwise=[Get(key)],
            )
            operation.applied = result.succeeded
            found = result.responses[0]
            if isinstance(found, RangeResult):
                self._add_read(operation, found)
            operation.revision = result.header.revision

        return await process.attempt("cas", key, send, value=value, expected=expected)

    def _add_read(self, operation: Operation, found: RangeResult) -> None:
        operation.revision = found.header.revision
        if found.kvs:
            operation.seen = self.decode(found.kvs[0].value)
            operation.seen_revision = found.kvs[0].mod_revision


class CompareAndSetWorkload(RegisterWorkload):
    """Conflicting compare-and-sets on two registers."""

    name = "cas"
    operations = ("cas", "cas", "cas", "get")
    defaults = WorkloadOptions(keys=2)


class SnapshotWorkload(RegisterWorkload):
    """Many writes on many keys, so that a member that was down needs a snapshot."""

    name = "snapshot"
    operations = ("put", "put", "put", "put", "get")
    defaults = WorkloadOptions(keys=50, rate=600.0, clients=8)


class LargeValueWorkload(RegisterWorkload):
    """Values of 64 KiB to 1 MiB; the history records only their unique beginning.

    A damaged value is recorded as a value that was never written.
    """

    name = "large"
    operations = ("put", "get", "cas")
    defaults = WorkloadOptions(clients=3, rate=25.0, timeout_s=3.0)
    floor = LoadFloor(ok_per_s=1.0, writes=5, reads=5)
    _can_burst = False  # A burst would need gigabytes.
    sizes: ClassVar[Sequence[int]] = (64 * 1024, 64 * 1024, 256 * 1024, 1024 * 1024 - 512)

    def encode(self, value: str) -> bytes:
        """Return the value, a size that depends on it, and as many bytes of padding."""
        size = self.sizes[sum(value.encode()) % len(self.sizes)]
        return f"{value}:{size}:".encode() + _padding(value, size)

    def decode(self, value: bytes) -> str:
        name, _, rest = value.partition(b":")
        size, _, padding = rest.partition(b":")
        text = name.decode(errors="replace")
        if size.isdigit() and padding == _padding(text, int(size)):
            return text
        return f"damaged value of {len(value)} bytes that begins with {value[:32]!r}"


def _padding(value: str, size: int) -> bytes:
    pattern = f"<{value}>".encode()
    return (pattern * (size // len(pattern) + 1))[:size]
