"""A distributed lock with a fencing token.

Three workers increment a number by reading and writing it, which loses updates without a lock. Each
write is conditional on still holding the lock, so the server rejects the write of a worker that was
paused until its lease expired.

    python -m examples.kvstore.distributed_lock [HOST:PORT,...]
"""

from __future__ import annotations

import asyncio

from examples.kvstore.connect import run
from kvstore.client import AsyncClient, Lock, Put

LOCK = "/examples/lock"
NUMBER = "/examples/number"
ROUNDS = 3


async def increment(client: AsyncClient, lock: Lock) -> bool:
    """Increment the number. Return whether the lock was still held when the write arrived."""
    before = await client.get(NUMBER)
    number = int(before.value) if before else 0
    result = await client.txn(when=[lock.held()], then=[Put(NUMBER, str(number + 1))])
    return result.succeeded


async def worker(client: AsyncClient, name: str) -> None:
    """Increment the number several times, each time under the lock."""
    for _ in range(ROUNDS):
        async with client.lock(LOCK, value=name, ttl_s=5) as lock:
            await increment(client, lock)
            print(f"{name}: held the lock, fencing token {lock.fencing_token}")


async def main(client: AsyncClient) -> None:
    """A distributed lock on kvstore."""
    await client.delete(NUMBER)
    await asyncio.gather(*(worker(client, f"worker {number}") for number in (1, 2, 3)))
    number = await client.get(NUMBER)
    assert number is not None
    print(f"the number is {number.value.decode()} after {3 * ROUNDS} turns")

    async with client.lock(LOCK, ttl_s=5) as paused:
        print(f"a worker holds the lock, token {paused.fencing_token}, and is paused")
        await client.lease_revoke(paused.lease.id)  # as if the lease had expired
        async with client.lock(LOCK, ttl_s=5) as other:
            print(f"another holds it now, token {other.fencing_token}")
            written = await increment(client, paused)
            print(f"the paused one wakes up and writes: {'written' if written else 'refused'}")
    await client.delete(NUMBER)


if __name__ == "__main__":
    run(main)
