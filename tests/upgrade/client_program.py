"""``python -m tests.upgrade.client_program kvstore|machine ENDPOINT...``: a sample client.

It runs with the clients of the release in whose tree it is started, writes something, and prints
what it reads then.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Sequence
from typing import Any

from tests.upgrade import contents


async def use_kvstore(endpoints: Sequence[str]) -> dict[str, Any]:
    """Write keys, leases, users and roles; take a lock; watch."""
    async with contents.root(endpoints) as client:
        async with client.lock("mine", ttl_s=60) as lock:
            assert lock.is_held
        await contents.write_first(client)
        watch = client.watch("/many/", prefix=True, start_revision=1)
        assert (await anext(aiter(watch))).kv.key == b"/many/000"
        await watch.close()
        return await contents.read(client)


def use_machine(endpoints: Sequence[str]) -> dict[str, Any]:
    """Run commands of a machine, and ask it."""
    contents.deliver(endpoints, 1, 5)
    return contents.read_stock(endpoints)


if __name__ == "__main__":
    kind, *endpoints = sys.argv[1:]
    told = use_machine(endpoints) if kind == "machine" else asyncio.run(use_kvstore(endpoints))
    print(json.dumps(told))
