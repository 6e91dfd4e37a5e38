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
from functools import partial
from itertools import chain, pairwise
from pathlib import Path
from typing import Any, Final

RAFTYARD: Final = "Raftyard"


Times = list[float]
"""When one caller began, followed by when each of its results arrived."""


def counter_class() -> Any:
    """Return the machine under test."""
    from consensus import MethodMachine, command, query

    class Counter(MethodMachine):
        value = 0

        @command
        def add(self, amount: int) -> int:
            self.value += amount
            return self.value

        @query
        def read(self, offset: int) -> int:
            return self.value + offset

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

        has_database = options.pop("database", False)
        self._replica = Replica(addresses[0], addresses[1:], directory, **options)
        self._counter = self._replica.replicate(counter_class()())
        if has_database:
            from statemachines import Database

            self._database = self._replica.replicate(Database())
        self._replica.start()

    def leads(self) -> bool:
        return self._replica.status().engine.leader == self._replica.name

    def add(self) -> None:
        self._counter.add(1)

    def add_concurrently(self, callers: int, until_s: float) -> list[Times]:
        import asyncio

        return asyncio.run(add_in_tasks(self._counter.add.aio, callers, until_s))

    def reader(self, machine: str, consistency: str) -> Callable[[], object]:
        """Return a function that reads one value from "memory" or from "SQLite"."""
        from consensus import with_options

        if machine == "memory":
            return partial(with_options(self._counter, consistency=consistency).read, 0)
        self._database.execute("CREATE TABLE IF NOT EXISTS t (k PRIMARY KEY, v)")
        self._database.execute("REPLACE INTO t VALUES (1, 1)")
        query = with_options(self._database, consistency=consistency).query
        return partial(query, "SELECT v FROM t WHERE k = ?", [1])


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


def call_until(call: Callable[[], object], until_s: float) -> Times:
    """Make blocking calls in this thread."""
    times = [time.monotonic()]
    while times[-1] < until_s:
        call()
        times.append(time.monotonic())
    return times


def add_in_threads(
    member: RaftyardMember | PySyncObjMember, callers: int, until_s: float
) -> list[Times]:
    """Make blocking calls."""
    from concurrent.futures import ThreadPoolExecutor

    with ThreadPoolExecutor(callers) as pool:
        return list(pool.map(call_until, [member.add] * callers, [until_s] * callers))


def compute() -> None:
    sum(number * number for number in range(1000))


@contextlib.contextmanager
def repeating(work: Callable[[], object]) -> Iterator[None]:
    """Call a function without a pause in another thread."""
    ended = threading.Event()

    def repeat() -> None:
        while not ended.is_set():
            work()

    (thread := threading.Thread(target=repeat)).start()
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
        elif "machine" in request and isinstance(member, RaftyardMember):
            read = member.reader(request["machine"], request["consistency"])
            if style == "reads":
                load = summarize([call_until(read, until_s)])
            else:
                with repeating(read):
                    load = summarize(add_in_threads(member, callers, until_s))
        elif style != "status":
            with repeating(compute) if style == "busy" else contextlib.nullcontext():
                load = summarize(add_in_threads(member, callers, until_s))
        print(json.dumps({"leads": member.leads(), **load}), flush=True)


if __name__ == "__main__":
    main()
