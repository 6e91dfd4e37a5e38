"""A process of clients that hold one lock each. It answers the requests of ``MemberProcess``.

Arguments: the number of clients, their endpoints, and the file with the secret.
"""

from __future__ import annotations

import asyncio
import json
import os
import ssl
import sys
import time
from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

from consensus import Client, proxy
from statemachines import Lease, Locks, hold

RENEWAL_S: Final = 3.0
CALL_TIMEOUT_S: Final = 30.0


def _count_handshakes(counts: Counter[str]) -> None:
    advance = ssl.SSLObject.do_handshake

    def counted(self: ssl.SSLObject) -> None:
        advance(self)  # raises until the handshake is complete
        counts["handshakes"] += 1

    ssl.SSLObject.do_handshake = counted  # type: ignore[method-assign]


async def _serve(count: int, endpoints: str, secret: bytes) -> None:
    counts = Counter[str]()
    _count_handshakes(counts)
    clients = [Client(endpoints, secret=secret) for _ in range(count)]
    proxies = [proxy(client, Locks, timeout_s=CALL_TIMEOUT_S) for client in clients]
    held = AsyncExitStack()
    leases: list[Lease] = []

    async def acquire(number: int) -> None:
        await asyncio.sleep(RENEWAL_S * number / count)  # spreads the renewals evenly
        lock = hold(proxies[number], f"{os.getpid()}/{number}")
        leases.append(await held.enter_async_context(lock))

    while line := await asyncio.to_thread(sys.stdin.readline):
        match json.loads(line)["ask"]:
            case "connect":
                for locks in proxies:
                    await locks.holder.aio("any")
            case "acquire":
                await asyncio.gather(*map(acquire, range(count)))
            case "query":
                queries = (locks.holder.aio("any") for locks in proxies)
                results = await asyncio.gather(*queries, return_exceptions=True)
                counts["failed"] = sum(isinstance(result, Exception) for result in results)
        lost = sum(lease.lost for lease in leases)
        print(json.dumps({**counts, "lost": lost, "cpu_s": time.process_time()}), flush=True)
    os._exit(0)  # the group is discarded, so the locks need not be released


if __name__ == "__main__":
    asyncio.run(_serve(int(sys.argv[1]), sys.argv[2], Path(sys.argv[3]).read_bytes()))
