"""Random programs have the same rows, counts, errors and final database as with ``sqlite3``.

A program avoids, or accepts in ``Program.compare``, only differences that DBAPI.md lists.
``ORACLE_SEEDS=1000`` runs more programs of each kind in the slow test.
"""

import asyncio
import gc
import inspect
import os
import random
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from statemachines.sqlite import Database, dbapi
from tests.statemachines.sqlite.dbapi.targets import start_target

SCHEMA = """
    CREATE TABLE t (id INTEGER PRIMARY KEY, a UNIQUE, b CHECK (b != 3));
    CREATE TABLE child (id REFERENCES t DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE visits (name);
    CREATE TABLE notes (a DEFAULT (last_insert_rowid()), b, c);
    CREATE TRIGGER note AFTER DELETE ON child BEGIN INSERT INTO notes (b) VALUES (old.id); END;
    CREATE TRIGGER veto AFTER UPDATE ON t WHEN new.b = 9 BEGIN SELECT RAISE(FAIL, 'no'); END;
"""
STATEMENTS = [
    *("BEGIN", "COMMIT", "ROLLBACK"),
    *("SAVEPOINT s{s}", "RELEASE s{s}", "ROLLBACK TO s{s}"),
    *["INSERT {conflict} INTO t VALUES ({n}, {m}, {n}), (NULL, {k}, {m}) {returning}"] * 4,
    *("REPLACE INTO t VALUES ({n}, {m}, 0)", "INSERT INTO child VALUES ({n})"),
    "/* a comment */ UPDATE {conflict} t SET a = a + 1, b = id + {s} WHERE id > {n} {returning}",
    *("DELETE FROM t WHERE a > {n} {returning}", "DELETE FROM child"),
    "WITH x(n) AS (SELECT {n}) DELETE FROM t WHERE id IN x",
    *("SELECT * FROM t ORDER BY id", "SELECT count(*) FROM child", "SELECT b FROM t WHERE a = {n}"),
    *("PRAGMA user_version = {n}", "PRAGMA user_version"),
    "SELECT last_insert_rowid(), changes(), total_changes()",
    "INSERT INTO notes (b, c) VALUES (changes(), total_changes())",
]
WITH_PARAMETERS = [
    ("INSERT INTO t (a, b) VALUES (?, ?)", lambda n, m: (n, m)),
    ("INSERT INTO t (a, b) VALUES (:a, @b)", lambda n, m: {"a": n, "b": m, "unused": object()}),
    ("UPDATE t SET b = ?2 WHERE a = ?1 OR b = ':a ?'", lambda n, m: [n, m]),
]
ONE_CONNECTION = [
    *("CREATE TABLE u (a)", "DROP TABLE u", "SELECT * FROM u", "SELEC", "INSERT INTO t VALUE"),
    *("INSERT INTO missing VALUES (1)", "UPDATE t SET b = json('[')", "-- nothing"),
    *("INSERT INTO t (a) VALUES (?)", "SELECT 1; SELECT 2"),
]
"""These can fail before SQLite needs its lock, while the driver takes the lease first."""


SCRIPT_WRITES = [
    *["INSERT {conflict} INTO plain VALUES (NULL, {n}{m}), ({k}{n}, {m}{k})"] * 3,
    *["INSERT INTO plain (a) VALUES (NULL)", "\n replace INTO plain VALUES ({n}, {m})"] * 4,
    *("UPDATE {conflict} plain SET a = a + {s} WHERE id > {n}", "DELETE FROM plain WHERE id > {n}"),
    *("UPDATE plain SET a = 0 WHERE 0", "-- a; comment\nINSERT INTO plain (a) VALUES (NULL)"),
    *["INSERT INTO seen VALUES (last_insert_rowid(), changes(), total_changes())"] * 3,
    *("INSERT INTO a_view VALUES ({n})", "INSERT OR IGNORE INTO keyed VALUES ('{n};')"),
    *("CREATE INDEX IF NOT EXISTS i{s} ON seen (a)", "DROP INDEX IF EXISTS i{s}"),
]
SCRIPT_OTHERS = [
    *("SAVEPOINT s", "RELEASE s", "ROLLBACK TO s", "COMMIT; BEGIN", "ROLLBACK; BEGIN", "SELECT 1"),
    *("INSERT INTO missing VALUES (1)", "INSERT INTO plain VALUE", "SELEC", "COMMIT"),
    "INSERT INTO plain (a) VALUES (NULL) RETURNING id",
]
SCRIPT_SCHEMA = """
    DROP TABLE notes;  -- its default reads a counter, so no write of a script would be plain
    CREATE TABLE notes (a {default}, b, c);
    CREATE TABLE plain (id INTEGER PRIMARY KEY, a UNIQUE);
    CREATE TABLE keyed (a PRIMARY KEY) WITHOUT ROWID;
    CREATE TABLE seen (a, b, c);
    CREATE VIEW a_view AS SELECT b FROM notes;
    CREATE TRIGGER via INSTEAD OF INSERT ON a_view BEGIN INSERT INTO notes (b) VALUES (new.b); END;
"""


class Blocking:
    """Gives an asynchronous connection or cursor the methods of a blocking one."""

    def __init__(self, loop, target):
        self._loop, self._target = loop, target

    def __getattr__(self, name):
        attribute = getattr(self._target, name)
        if not inspect.iscoroutinefunction(attribute):
            return attribute

        def call(*arguments):
            result = self._loop.run_until_complete(attribute(*arguments))
            is_cursor = isinstance(result, dbapi.AsyncCursor)
            return Blocking(self._loop, result) if is_cursor else result

        return call

    def __exit__(self, *error):
        self.__getattr__("__aexit__")(*error)


def outcome(connection, method, *arguments):
    try:
        cursor = getattr(connection, method)(*arguments)
        rows = cursor.fetchall() if method == "execute" else None
    except sqlite3.Error as error:
        kind = next(each for each in type(error).__mro__ if each.__module__ == "sqlite3")
        code = getattr(error, "sqlite_errorname", None)
        # The text for a locked database says more, and those of transactions have no code.
        text = str(error).partition(": other transactions")[0]
        return kind, text, code if code != "SQLITE_ERROR" else None, connection.in_transaction
    if method not in ("execute", "executemany"):
        return (connection.in_transaction,)
    rowid = None if arguments[0] == "-- nothing" else cursor.lastrowid  # depends on Python
    counters = cursor.rowcount, rowid, connection.total_changes
    return rows, cursor.description, counters, connection.in_transaction


class Program:
    """Runs each step on a connection of ``sqlite3`` and on its counterpart of the driver."""

    def __init__(self, seed, count, path, target, loop, cleanup, **options):
        self.cleanup = cleanup
        self.rng, self.trace = random.Random(seed), []
        self.path, self.target, self.loop, self.options = path, target, loop, options
        self.statements = STATEMENTS + (ONE_CONNECTION if count == 1 else [])
        self.observers = self.connect(None, timeout=60)
        self.observers[0].execute("PRAGMA journal_mode = WAL")
        self.compare(self.observers, "executescript", SCHEMA)
        self.pairs = [self.connect_at_random() for _ in range(count)]

    def connect(self, level, timeout=0):
        theirs = sqlite3.connect(
            self.path, timeout=0, isolation_level=level, check_same_thread=False
        )
        self.cleanup.callback(theirs.close)  # also if the program fails
        theirs.execute("PRAGMA foreign_keys = ON")
        theirs.execute("PRAGMA synchronous = OFF")
        options = {"isolation_level": level, "timeout": timeout, "lease_s": 3600, **self.options}
        if self.loop:
            return theirs, Blocking(self.loop, dbapi.connect_async(self.target, **options))
        return theirs, dbapi.connect(self.target, **options)

    def connect_at_random(self):
        level = self.rng.choice(["", "", "IMMEDIATE", None])
        self.trace.append(f"connect {level!r}")
        return self.connect(level)

    def compare(self, pair, *call):
        self.trace.append(repr(call))
        pair[0].execute("SELECT 1").fetchall()  # an empty statement may repeat the last error
        expected = outcome(pair[0], *call)
        if "SQLITE_BUSY_SNAPSHOT" in expected:  # the driver fails only if its reads have changed
            self.compare(pair, "rollback")
            self.compare(pair, "execute", "DELETE FROM t WHERE 0")  # sets changes() in both
            self.compare(pair, "rollback")
        else:
            assert outcome(pair[1], *call) == expected, "\n".join(self.trace[-25:])

    def sql(self, templates):
        rng = self.rng
        return rng.choice(templates).format(
            **{name: rng.randrange(10) for name in "nmk"},
            s=rng.randrange(2),
            conflict=rng.choice(["", "", "OR IGNORE", "OR FAIL", "OR ROLLBACK", "OR REPLACE"]),
            returning=rng.choice(["", "", "RETURNING id, b"]),
        )

    def step(self):
        rng = self.rng
        number = rng.randrange(len(self.pairs))
        self.trace.append(f"connection {number}:")
        kinds = {"execute": 60, "bind": 8, "many": 5, "script": 3, "end": 16, "drop": 2, "share": 1}
        (kind,) = rng.choices(list(kinds), list(kinds.values()))
        sql, parameters = rng.choice(WITH_PARAMETERS)
        rows = [parameters(rng.randrange(10), rng.randrange(10)) for _ in range(3)]
        if kind == "execute":
            # Within a transaction, SQLite takes its lock before it refuses BEGIN IMMEDIATE.
            begins = [] if self.pairs[number][0].in_transaction else ["BEGIN IMMEDIATE"]
            self.compare(self.pairs[number], "execute", self.sql(self.statements + begins))
        elif kind == "bind":
            self.compare(self.pairs[number], "execute", sql, rows[0])
        elif kind == "many":
            theirs = self.pairs[number][0]
            if theirs.in_transaction or theirs.isolation_level is not None:  # else all or none
                self.compare(self.pairs[number], "executemany", sql, rows)
        elif kind == "script":
            self.script(self.pairs[number])
        elif kind == "end":
            ends = [("commit",), ("commit",), ("rollback",), ("__exit__", None, None, None)]
            self.compare(self.pairs[number], *rng.choice(ends))
        elif kind == "drop":
            self.drop(number)
        elif not self.loop and len(self.pairs) == 1:
            self.share(self.pairs[number])

    def script(self, pair):
        self.compare(pair, "executescript", ";".join(self.sql(STATEMENTS) for _ in range(3)))

    def drop(self, number):
        """The driver frees the writers in the background, so an observer waits for that."""
        self.trace.append("drop")
        self.pairs[number][0].close()
        self.pairs[number] = self.connect_at_random()
        if self.loop:
            gc.collect()  # a task that has raised is in a cycle with its frames
        if outcome(self.observers[0], "execute", "BEGIN IMMEDIATE")[-1]:
            self.observers[1].execute("BEGIN IMMEDIATE")
            self.compare(self.observers, "rollback")

    def share(self, pair):
        self.compare(pair, "rollback")
        names = [f"{len(self.trace)} {number}" for number in range(6)]
        for name in names:
            pair[0].execute("INSERT INTO visits VALUES (?)", [name])
        pair[0].commit()

        def visit(name):
            pair[1].execute("INSERT INTO visits VALUES (?)", [name])
            pair[1].commit()

        with ThreadPoolExecutor(3) as threads:
            list(threads.map(visit, names))

    def finish(self):
        for pair in self.pairs:
            self.compare(pair, "commit")
            for connection in pair:
                connection.close()
        for table in "t", "child", "visits", "notes", "pragma_user_version":
            self.compare(self.observers, "execute", f"SELECT * FROM {table} ORDER BY 1")
        for connection in self.observers:
            connection.close()


TARGETS = ["replica", "own proxy", "client", "client's proxy", "endpoints", "url"]


def run_program(
    directory, seed, count, steps, *, is_async=False, transactions="sqlite3", kind="replica"
):
    with closing(asyncio.new_event_loop()) as loop, ExitStack() as cleanup:
        target = start_target(kind, directory, cleanup)
        path = directory / "plain.sqlite"
        loop = loop if is_async else None
        program = Program(seed, count, path, target, loop, cleanup, transactions=transactions)
        for _ in range(steps):
            program.step()
        program.finish()


KINDS = pytest.mark.parametrize(("count", "is_async"), [(1, False), (2, False), (2, True)])


@pytest.mark.slow_variants
@KINDS
def test_a_random_program_has_the_results_of_sqlite3(tmp_path, count, is_async):
    run_program(tmp_path, f"short {is_async}", count, 200, is_async=is_async)


@pytest.mark.slow
@KINDS
@pytest.mark.parametrize("seed", range(int(os.environ.get("ORACLE_SEEDS", "2"))))
def test_longer_programs_have_the_results_of_sqlite3(tmp_path, seed, count, is_async):
    run_program(tmp_path, f"{seed} {is_async}", count, 500, is_async=is_async)


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("kind", TARGETS[1:])
def test_every_kind_of_target_has_the_results_of_sqlite3(tmp_path, kind, is_async):
    run_program(tmp_path, f"{kind} {is_async}", 1, 200, is_async=is_async, kind=kind)


@pytest.mark.slow_variants
@pytest.mark.parametrize("default", ["", "DEFAULT (last_insert_rowid())"])
@pytest.mark.parametrize("seed", range(int(os.environ.get("ORACLE_SEEDS", "2"))))
def test_long_scripts_have_the_errors_counters_and_effects_of_sqlite3(tmp_path, seed, default):
    with ExitStack() as cleanup:
        target, path = start_target("replica", tmp_path, cleanup), tmp_path / "plain.sqlite"
        program = Program(seed, 1, path, target, None, cleanup, transactions="sqlite3")
        (pair,), rng = program.pairs, program.rng
        program.compare(pair, "executescript", SCRIPT_SCHEMA.format(default=default))
        for _ in range(40):
            kinds = rng.choices([SCRIPT_WRITES, SCRIPT_OTHERS], [15, 1], k=rng.randrange(30))
            program.compare(pair, "executescript", ";".join(["BEGIN", *map(program.sql, kinds)]))
            program.compare(pair, "execute", "SELECT last_insert_rowid(), changes()")
            program.compare(pair, rng.choice(["commit", "commit", "rollback"]))
        for table in "plain", "keyed", "seen":
            program.compare(program.observers, "execute", f"SELECT * FROM {table}")
        program.finish()


class SmallResults(Database):
    result_bytes_max = 1000


@pytest.mark.slow_variants
@pytest.mark.parametrize("kind", TARGETS[1:])
def test_every_kind_of_target_reads_a_large_result_in_parts(tmp_path, kind):
    with ExitStack() as cleanup:
        target = start_target(kind, tmp_path, cleanup, SmallResults)
        connection = cleanup.enter_context(closing(dbapi.connect(target, isolation_level=None)))
        connection.execute("CREATE TABLE t (a)")
        connection.executemany("INSERT INTO t VALUES (?)", [[7]] * 100)
        assert connection.execute("SELECT a, total_changes() FROM t").fetchall() == [(7, 100)] * 100


def test_the_oracle_rejects_the_mode_in_which_a_read_begins_a_transaction(tmp_path):
    with pytest.raises(AssertionError, match="connection 0"):
        run_program(tmp_path, 0, 1, 200, transactions="serializable")
