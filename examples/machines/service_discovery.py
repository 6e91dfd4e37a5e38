"""Service registration and discovery: instances that send heartbeats, and a client that finds them.

An instance that crashes sends no more heartbeats. When its TTL has expired on the leader's clock,
all members remove it.

    python -m examples.machines.service_discovery [--engine native|pysyncobj|local]
"""

from __future__ import annotations

import asyncio

from consensus import Refused
from examples.machines.group import run
from statemachines import ServiceRegistry

TTL_MS = 2000


async def instance(registry: ServiceRegistry, name: str, address: str) -> None:
    """Register an instance, and send heartbeats until cancellation simulates a crash."""
    await registry.register.aio("web", name, address, ttl_ms=TTL_MS)
    while True:
        await asyncio.sleep(TTL_MS / 4000)
        try:
            await registry.heartbeat.aio("web", name)
        except Refused:  # the registration has expired during a long pause
            await registry.register.aio("web", name, address, ttl_ms=TTL_MS)


async def discover(registry: ServiceRegistry, expected: int) -> None:
    """Watch the service until it has ``expected`` instances."""
    version = None
    async for found in registry.discover.watch("web"):
        if found["version"] != version:
            version = found["version"]
            addresses = [f"{row['instance']} at {row['address']}" for row in found["instances"]]
            print(f"client: {', '.join(addresses) or 'nobody is there'}")
        if len(found["instances"]) == expected:
            return


async def main(on_n1: ServiceRegistry, on_n2: ServiceRegistry, client: ServiceRegistry) -> None:
    """Service registration and discovery on a replicated registry."""
    await discover(client, expected=0)
    web1 = asyncio.create_task(instance(on_n1, "web-1", "10.0.1.10:80"))
    web2 = asyncio.create_task(instance(on_n2, "web-2", "10.0.1.11:80"))
    await discover(client, expected=2)

    print("web-1 crashes")
    web1.cancel()
    await discover(client, expected=1)

    print("web-2 shuts down")
    web2.cancel()
    await asyncio.gather(web1, web2, return_exceptions=True)
    await on_n2.deregister.aio("web", "web-2")
    await discover(client, expected=0)


if __name__ == "__main__":
    run(ServiceRegistry, main)
