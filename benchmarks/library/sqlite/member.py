"""One member with callers: ``member.py DIRECTORY ADDRESS [ADDRESS_TO_JOIN]``.

Each line of the input names a method of ``Member`` and its arguments. The answer is a line of JSON.
"""

from __future__ import annotations

import asyncio
import json
import random
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from consensus import Consistency, Replica, with_options
from statemachines import Counter
from statemachines.sqlite import Database, dbapi

TIMEOUT_S: Final = 1800
WAITING_WRITERS: Final = 4
LOG_COMMANDS: Final = 25_000
"""More than the log keeps."""
VALUE: Final = "x" * 100
INSERT: Final = "INSERT INTO items (value) VALUES (?)"
UPDATE: Final = "UPDATE items SET value = ? WHERE id = ?"
READ: Final = "SELECT value FROM items WHERE id = ?"
FILL: Final = """WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 20000)
    INSERT INTO items (value) SELECT (i * 7919 % 100003) || ? FROM n"""


class Member:
    def __init__(self, directory: str, address: str, join: str | bool = False) -> None:
        self.replica = Replica(address, (), directory, join=join, timeout_s=TIMEOUT_S)
        self._database = self.replica.replicate(Database())
        self._counter = self.replica.replicate(Counter())
        self._rows = 0
        self._is_writing = False

    def ready(self) -> None:
        self.replica.wait_ready(TIMEOUT_S)

    def prepare(self) -> None:
        self._database.execute("CREATE TABLE items (id INTEGER PRIMARY KEY, value TEXT)")

    def inserts(self, callers: int, seconds: float) -> tuple[int, float]:
        execute = self._database.execute.aio
        count, seconds = asyncio.run(_measure(callers, seconds, lambda: execute(INSERT, [VALUE])))
        self._add_rows(count)
        return count, seconds

    def transactions(self, callers: int, seconds: float) -> tuple[int, float]:
        """Measure transactions of two reads, two updates and an insert."""
        idle = [self._connect(dbapi.connect_async) for _ in range(callers)]

        async def transact() -> None:
            async with idle.pop() as connection:
                keys = [1 + int(random.random() * self._rows) for _ in range(2)]
                for key in keys:
                    if await (await connection.execute(READ, [key])).fetchall() != [(VALUE,)]:
                        raise RuntimeError("a read returned a wrong value")
                for key in keys:
                    await connection.execute(UPDATE, [VALUE, key])
                await connection.execute(INSERT, [VALUE])
            idle.append(connection)

        count, seconds = asyncio.run(_measure(callers, seconds, transact))
        self._add_rows(count)
        return count, seconds

    def long_transaction(self, inserts: int) -> float:
        """Return the seconds for one transaction, while writers wait and a counter is used."""
        connection, is_open = self._connect(dbapi.connect), True

        def wait_and_write() -> None:
            with self._connect(dbapi.connect) as waiting:
                waiting.execute(INSERT, [VALUE])

        def count() -> None:
            while is_open:
                self._counter.add(1)
                time.sleep(0.01)

        with ThreadPoolExecutor(WAITING_WRITERS + 1) as pool:
            began_s = time.monotonic()
            try:
                with connection:
                    connection.execute("BEGIN IMMEDIATE")
                    others = [pool.submit(wait_and_write) for _ in range(WAITING_WRITERS)]
                    others.append(pool.submit(count))
                    for _ in range(inserts):
                        connection.execute(INSERT, [VALUE])
                took_s = time.monotonic() - began_s
            finally:
                is_open = False
            for other in others:
                other.result()
        self._add_rows(inserts + WAITING_WRITERS)
        return took_s

    def _connect[T](self, connect: Callable[..., T]) -> T:
        return connect(self._database, isolation_level="IMMEDIATE", timeout=TIMEOUT_S)

    def _add_rows(self, count: int) -> None:
        self._rows += count
        if self.last_row() != self._rows:
            raise RuntimeError("the table does not have one row for each insert")

    def reads(self, callers: int, seconds: float, **options: Any) -> tuple[int, float]:
        query = with_options(self._database, **options).query.aio

        async def read() -> None:
            if await query(READ, [1 + int(random.random() * self._rows)]) != [(VALUE,)]:
                raise RuntimeError("a read returned a wrong value")

        return asyncio.run(_measure(callers, seconds, read))

    def local_reads(self, callers: int, seconds: float) -> tuple[int, float]:
        return self.reads(callers, seconds, consistency=Consistency.SERIALIZABLE)

    def fill(self, size: float) -> None:
        """Add rows of 1 KB until the database has ``size`` bytes."""
        while (
            self._database.query(
                "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
            )[0][0]
            < size
        ):
            self._database.execute(FILL, ["x" * 1000])
        # With a complete log, new members would run these commands instead of copying the data.
        execute = self._database.execute.aio
        commands = 0
        while commands < LOG_COMMANDS:
            commands += asyncio.run(_measure(500, 0.2, lambda: execute(INSERT, [VALUE])))[0]

    def last_row(self) -> int:
        return int(self._database.query("SELECT max(id) FROM items")[0][0])

    def build_index(self) -> None:
        self._database.execute("CREATE INDEX by_value ON items (substr(value, 1, 30))")

    def term(self) -> int:
        return self.replica.status().engine.term

    def problems(self) -> tuple[str, ...]:
        return self.replica.status().problems

    def start_writing(self, rate: float) -> None:
        self._is_writing = True
        self._writes = ThreadPoolExecutor(1).submit(self._write, rate)

    def stop_writing(self) -> tuple[float, float]:
        """Return the rate of the writes and the longest time that one took."""
        self._is_writing = False
        return self._writes.result()

    def _write(self, rate: float) -> tuple[float, float]:
        count, longest_s, began_s = 0, 0.0, time.monotonic()
        while self._is_writing:
            sent_s = time.monotonic()
            self._database.execute(INSERT, [VALUE])
            count, longest_s = count + 1, max(longest_s, time.monotonic() - sent_s)
            time.sleep(max(0, began_s + count / rate - time.monotonic()))
        return count / (time.monotonic() - began_s), longest_s


async def _measure(
    callers: int, seconds: float, call: Callable[[], Awaitable[object]]
) -> tuple[int, float]:
    """Return the number of calls and the seconds that they took."""
    began_s = time.monotonic()

    async def caller() -> int:
        count = 0
        while time.monotonic() < began_s + seconds:
            await call()
            count += 1
        return count

    counts = await asyncio.gather(*(caller() for _ in range(callers)))
    return sum(counts), time.monotonic() - began_s


def main() -> None:
    member = Member(*sys.argv[1:])
    with member.replica:
        for line in sys.stdin:
            method, *arguments = line.split()
            print(json.dumps(getattr(member, method)(*map(json.loads, arguments))), flush=True)


if __name__ == "__main__":
    main()
