"""A distributed lock with fencing tokens.

Workers take turns using a store that would lose updates if two of them used it at the same time.
One worker is paused while it holds the lock, for longer than the lock's TTL. The next worker gets
the lock with a larger token. Because the store has seen that token, it rejects the paused worker's
write when that worker resumes.

    python -m examples.machines.distributed_lock [--engine native|pysyncobj|local]
"""

from __future__ import annotations

import asyncio

from examples.machines.group import run
from statemachines import Locks, hold

ROUNDS = 3


class Store:
    """A number that is read, then written; each write carries its writer's fencing token."""

    number = 0
    largest_token = 0

    def write(self, number: int, token: int) -> bool:
        """Accept the write unless a larger token was seen before."""
        if token < self.largest_token:
            return False
        self.number, self.largest_token = number, token
        return True


async def worker(locks: Locks, name: str, store: Store) -> None:
    """Increment the number several times, each time under the lock."""
    for _ in range(ROUNDS):
        async with hold(locks, "store") as lock:
            print(f"{name}: holds the lock, token {lock.token}")
            number = store.number
            await asyncio.sleep(0)  # others run here: without the lock this would lose updates
            store.write(number + 1, lock.token)


async def main(*members: Locks) -> None:
    """A distributed lock on a replicated machine."""
    store = Store()
    await asyncio.gather(*(worker(locks, f"on n{n}", store) for n, locks in enumerate(members, 1)))
    print(f"the number is {store.number} after {ROUNDS * len(members)} turns")

    paused = await members[0].acquire.aio("store", "paused", ttl_ms=300)  # and never renews
    number = store.number
    async with hold(members[1], "store") as lock:
        store.write(store.number + 1, lock.token)
    written = store.write(number + 1, paused["token"])
    print(f"paused: wakes up and writes: {'written' if written else 'refused by the store'}")
    print(f"the number is {store.number}")


if __name__ == "__main__":
    run(Locks, main)
