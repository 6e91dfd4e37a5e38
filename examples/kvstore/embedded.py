"""Three copies of this program form a kvstore cluster, without any other server.

The copies share a configuration, discover each other, and elect a leader. Any two copies continue
when the third is killed. Run each line in its own terminal:

    python -m examples.kvstore.embedded a
    python -m examples.kvstore.embedded b
    python -m examples.kvstore.embedded c

Each copy prints its endpoint, which any etcd client can use:

    etcdctl --endpoints ENDPOINT put /app/config/greeting hi
    etcdctl --endpoints ENDPOINT get --prefix /app/
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import signal
import sys
from collections.abc import Awaitable, Callable

from consensus import ConsensusError
from kvstore.client import AsyncClient, EtcdError, LeaseLost
from kvstore.embed import EmbeddedMember

NAMES = ("a", "b", "c")
PEERS = ("127.0.0.1:7381", "127.0.0.1:7382", "127.0.0.1:7383")
TTL_S = 3
PAUSE_S = 0.2


async def register(client: AsyncClient, name: str, endpoint: str) -> None:
    """Register this copy under a key that expires if the process dies."""
    async with client.lease(TTL_S) as lease:
        await client.put(f"/app/copies/{name}", endpoint, lease=lease.id)
        while True:
            lease.check()
            await asyncio.sleep(PAUSE_S)


async def lead(client: AsyncClient, name: str) -> None:
    """Wait to be elected, and stay the leader until the lease is lost."""
    async with client.campaign("/app/leader", name, ttl_s=TTL_S) as leadership:
        while True:
            leadership.check()
            await asyncio.sleep(PAUSE_S)


async def show_leader(client: AsyncClient) -> None:
    """Print each new leader."""
    async for leader in client.observe("/app/leader"):
        print(f"leader: {leader.value.decode()}", flush=True)


async def show_folder(client: AsyncClient, folder: str) -> None:
    """Print the keys of a folder now, and after each change."""
    prefix = f"/app/{folder}/"
    async with client.watch(prefix, prefix=True) as changes:
        while True:
            items = await client.get_prefix(prefix)
            pairs = b" ".join(item.key[len(prefix) :] + b"=" + item.value for item in items)
            print(f"{folder}: {pairs.decode(errors='replace')}", flush=True)
            await anext(changes)


async def repeat(work: Callable[[], Awaitable[None]]) -> None:
    """Run ``work`` again after an outage has interrupted it."""
    while True:
        try:
            await work()
        except (EtcdError, LeaseLost) as error:
            print(f"trying again: {error}", flush=True)
        await asyncio.sleep(PAUSE_S)


async def run(name: str, peers: dict[str, str]) -> None:
    """Run one copy, with its data in the directory NAME.etcd."""
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    assert task is not None
    signal.signal(signal.SIGTERM, lambda *_: loop.call_soon_threadsafe(task.cancel))
    member = EmbeddedMember(
        name=name,
        initial_cluster=peers,
        listen_peer_urls=peers[name],
        initial_advertise_peer_urls=peers[name],
        start_timeout_s=None,
    )
    async with member, asyncio.TaskGroup() as tasks:
        client = member.async_client
        endpoint = member.endpoints[0]
        print(f"endpoint: {endpoint}", flush=True)
        tasks.create_task(repeat(lambda: register(client, name, endpoint)))
        tasks.create_task(repeat(lambda: lead(client, name)))
        tasks.create_task(repeat(lambda: show_leader(client)))
        tasks.create_task(repeat(lambda: show_folder(client, "copies")))
        tasks.create_task(repeat(lambda: show_folder(client, "config")))


def main() -> None:
    """Run the copy that the command line names, until Ctrl-C or SIGTERM."""
    parser = argparse.ArgumentParser(description="One of three copies that embed kvstore.")
    parser.add_argument("name", choices=NAMES)
    parser.add_argument("--peers", nargs=3, default=PEERS, metavar="HOST:PORT")
    arguments = parser.parse_args()
    urls = [f"http://{address}" for address in arguments.peers]
    try:
        with contextlib.suppress(KeyboardInterrupt, asyncio.CancelledError):
            asyncio.run(run(arguments.name, dict(zip(NAMES, urls, strict=True))))
    except ConsensusError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
