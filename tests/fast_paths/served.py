"""A history for the fast paths that need a running member: SQL, queries and watches."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from random import Random

from consensus import MethodMachine, Table, command, query
from consensus.testing import ReplicaGroup
from statemachines.sqlite import Database, dbapi
from tests.fast_paths.operations import PLACES

QUERIED = threading.Event()
INSERT = "REPLACE INTO geräte VALUES (?, ?)"
SELECT = "SELECT rowid, * FROM geräte WHERE ort = ?"


class Zählwerk(MethodMachine):
    def __init__(self):
        self.rows = Table()

    @command
    def zähle(self, place: str) -> None:
        self.rows[place] = self.rows.get(place, 0) + 1

    @query
    def count(self, place: str) -> int:
        QUERIED.set()
        return self.rows.get(place, 0)


def history(seed):
    """Yield the name and the outcome of each step."""
    rng = Random(seed)
    with (
        ThreadPoolExecutor(1) as pool,
        ReplicaGroup(Zählwerk, Database, size=1, checking=False) as group,
    ):
        yield from watched_changes(group.proxy(Zählwerk), pool, rng)
        yield from statements(group.proxy(Database), rng)


def watched_changes(counter, pool, rng):
    watched, other = rng.sample(PLACES, 2)
    with closing(counter.count.watch(watched)) as watch:
        yield "watch", next(watch)
        for _ in range(6):
            QUERIED.clear()
            counter.zähle(other)
            following = pool.submit(next, watch)
            assert QUERIED.wait(60)  # the result is unchanged, so the watch can sleep
            counter.zähle(watched)
            yield "watch", [following.result(60), counter.count(other)]


def statements(database, rng):
    database.execute("CREATE TABLE geräte (ort UNIQUE, größe)")
    with closing(dbapi.connect(database)) as connection:
        for place in rng.choices(PLACES, k=12):
            connection.execute(INSERT, [place, rng.choice([None, 1, 0.5, "ü", b"\xff"])])
            rng.choice([connection.commit, connection.commit, connection.rollback])()
            yield "driver", repr(connection.execute(SELECT, [place]).fetchall())
            yield "query", repr(database.query(SELECT, [place], named=rng.random() < 0.5))
