"""One member with a counter: ``python -m benchmarks.library.member SYSTEM DIRECTORY ADDRESS...``.

It answers one JSON request per line. It imports only the library under test, whose start is timed.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from pathlib import Path
from typing import Final

RAFTYARD: Final = "Raftyard"


class RaftyardMember:
    def __init__(self, directory: Path, addresses: list[str]) -> None:
        from consensus import MethodMachine, Replica, command

        class Counter(MethodMachine):
            value = 0

            @command
            def add(self, amount: int) -> int:
                self.value += amount
                return self.value

        self._replica = Replica(addresses[0], addresses[1:], directory)
        self._counter = self._replica.replicate(Counter())
        self._replica.start()

    def leads(self) -> bool:
        return self._replica.status().engine.leader == self._replica.name

    def add(self) -> None:
        self._counter.add(1)

    def add_concurrently(self, callers: int, until_s: float) -> int:
        """Call from coroutines; return the number of results."""
        import asyncio

        async def caller() -> int:
            count = 0
            while time.monotonic() < until_s:
                await self._counter.add.aio(1)
                count += 1
            return count

        async def run() -> int:
            return sum(await asyncio.gather(*(caller() for _ in range(callers))))

        return asyncio.run(run())


class PySyncObjMember:
    def __init__(self, directory: Path, addresses: list[str], system: str) -> None:
        from pysyncobj import SyncObj, SyncObjConf
        from pysyncobj.batteries import ReplCounter

        settings: dict[str, object] = {}
        if "journal" in system:
            settings |= {"journalFile": f"{directory}/journal", "fullDumpFile": f"{directory}/dump"}
        if "tuned" in system:
            settings |= {"appendEntriesUseBatch": False, "connectionRetryTime": 0.2}
        self._counter = ReplCounter()
        self._group = SyncObj(addresses[0], addresses[1:], SyncObjConf(**settings), [self._counter])

    def leads(self) -> bool:
        return bool(self._group._isLeader())

    def add(self) -> None:
        self._counter.add(1, sync=True)

    def add_concurrently(self, callers: int, until_s: float) -> int:
        """Call from callbacks; return the number of results."""
        finished = threading.Semaphore(0)
        count = 0

        def done(_: object, failure: int) -> None:
            nonlocal count
            count += not failure
            if time.monotonic() < until_s:
                self._counter.add(1, callback=done)
            else:
                finished.release()

        for _ in range(callers):
            self._counter.add(1, callback=done)
        for _ in range(callers):
            finished.acquire()
        return count


def add_in_threads(member: RaftyardMember | PySyncObjMember, callers: int, until_s: float) -> int:
    """Make blocking calls; return the number of results."""
    from concurrent.futures import ThreadPoolExecutor

    def caller(_: int) -> int:
        count = 0
        while time.monotonic() < until_s:
            member.add()
            count += 1
        return count

    with ThreadPoolExecutor(callers) as pool:
        return sum(pool.map(caller, range(callers)))


def main() -> None:
    system, path, *addresses = sys.argv[1:]
    (directory := Path(path)).mkdir()
    member = (
        RaftyardMember(directory, addresses)
        if system == RAFTYARD
        else PySyncObjMember(directory, addresses, system)
    )
    member.add()
    for request in map(json.loads, sys.stdin):
        count, began_s = 0, time.monotonic()
        if request["ask"] == "threads":
            count = add_in_threads(member, request["callers"], began_s + request["seconds"])
        elif request["ask"] == "asynchronous":
            count = member.add_concurrently(request["callers"], began_s + request["seconds"])
        seconds = time.monotonic() - began_s
        print(json.dumps({"leads": member.leads(), "count": count, "seconds": seconds}), flush=True)


if __name__ == "__main__":
    main()
