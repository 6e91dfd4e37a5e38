"""One member with a counter: ``python member.py SYSTEM OPTIONS DIRECTORY ADDRESS...``.

It answers one JSON request per line. It imports only the library under test, whose start is timed.
OPTIONS are further arguments of ``Replica`` as JSON.
"""

from __future__ import annotations

import contextlib
import json
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from itertools import chain, pairwise
from pathlib import Path
from typing import Any, Final

RAFTYARD: Final = "Raftyard"


Times = list[float]
"""When one caller began, followed by when each of its results arrived."""


def counter_class() -> Any:
    """Return the machine under test."""
    from consensus import MethodMachine, command

    class Counter(MethodMachine):
        value = 0

        @command
        def add(self, amount: int) -> int:
            self.value += amount
            return self.value

    return Counter


async def add_in_tasks(
    add: Callable[[int], Awaitable[int]], callers: int, until_s: float
) -> list[Times]:
    """Call from coroutines."""
    import asyncio

    async def caller() -> Times:
        times = [time.monotonic()]
        while times[-1] < until_s:
            await add(1)
            times.append(time.monotonic())
        return times

    return await asyncio.gather(*(caller() for _ in range(callers)))


def summarize(callers: list[Times]) -> dict[str, float]:
    """Return the ``count``, ``seconds`` and ``p99_ms`` of a load."""
    latencies = sorted(end - start for start, end in chain.from_iterable(map(pairwise, callers)))
    seconds = max(times[-1] for times in callers) - min(times[0] for times in callers)
    p99_ms = 1000 * latencies[int(len(latencies) * 0.99)] if latencies else 0
    return {"count": len(latencies), "seconds": seconds, "p99_ms": p99_ms}


class RaftyardMember:
    def __init__(self, directory: Path, addresses: list[str], options: dict[str, Any]) -> None:
        from consensus import Replica

        self._replica = Replica(addresses[0], addresses[1:], directory, **options)
        self._counter = self._replica.replicate(counter_class()())
        self._replica.start()

    def leads(self) -> bool:
        return self._replica.status().engine.leader == self._replica.name

    def add(self) -> None:
        self._counter.add(1)

    def add_concurrently(self, callers: int, until_s: float) -> list[Times]:
        import asyncio

        return asyncio.run(add_in_tasks(self._counter.add.aio, callers, until_s))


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

    def add_concurrently(self, callers: int, until_s: float) -> list[Times]:
        """Call from callbacks."""
        finished = threading.Semaphore(0)

        def start_caller() -> Times:
            def done(_: object, failure: int) -> None:
                now_s = time.monotonic()
                if not failure:
                    times.append(now_s)
                if now_s < until_s:
                    self._counter.add(1, callback=done)
                else:
                    finished.release()

            times = [time.monotonic()]
            self._counter.add(1, callback=done)
            return times

        started = [start_caller() for _ in range(callers)]
        for _ in started:
            finished.acquire()
        return started


def add_in_threads(
    member: RaftyardMember | PySyncObjMember, callers: int, until_s: float
) -> list[Times]:
    """Make blocking calls."""
    from concurrent.futures import ThreadPoolExecutor

    def caller(_: int) -> Times:
        times = [time.monotonic()]
        while times[-1] < until_s:
            member.add()
            times.append(time.monotonic())
        return times

    with ThreadPoolExecutor(callers) as pool:
        return list(pool.map(caller, range(callers)))


@contextlib.contextmanager
def computing() -> Iterator[None]:
    """Run Python code without a pause in another thread."""
    ended = threading.Event()

    def compute() -> None:
        while not ended.is_set():
            sum(number * number for number in range(1000))

    (thread := threading.Thread(target=compute)).start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def main() -> None:
    system, options, path, *addresses = sys.argv[1:]
    (directory := Path(path)).mkdir()
    member = (
        RaftyardMember(directory, addresses, json.loads(options))
        if system == RAFTYARD
        else PySyncObjMember(directory, addresses, system)
    )
    member.add()
    for request in map(json.loads, sys.stdin):
        style, callers, load = request["ask"], request.get("callers"), {}
        until_s = time.monotonic() + request.get("seconds", 0)
        if style == "asynchronous":
            load = summarize(member.add_concurrently(callers, until_s))
        elif style != "status":
            with computing() if style == "busy" else contextlib.nullcontext():
                load = summarize(add_in_threads(member, callers, until_s))
        print(json.dumps({"leads": member.leads(), **load}), flush=True)


if __name__ == "__main__":
    main()
