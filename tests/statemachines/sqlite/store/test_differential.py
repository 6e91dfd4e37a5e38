"""Seeded random SQL has the same results and errors as in plain SQLite.

Plain SQLite runs each call as a transaction. Two machines divide the calls into different batches,
and one of them is restarted and restored in between.
"""

import random
import sqlite3
from collections import Counter
from contextlib import closing

import pytest

from consensus.statemachine import run_steps

GRAMMAR = {
    "table": ["t", "u", "v"],
    "column": ["a", "b", "c"],
    "number": [str(number) for number in range(8)],
    "value": [*["{number}"] * 9, "NULL", "1.5", "'é''x'", "x'0041'", "'2024-02-29 10:00'", "1e999"],
    "expression": [
        *("{column}", "{value}", "{column} + {value}", "{column} || {value}", "json({value})"),
        *("date({column}, '+1 year')", "strftime('%j %s', {value})", "julianday({column})"),
        *("datetime({value}, 'unixepoch')", "length(randomblob({number}))", "typeof({column})"),
        "(SELECT max({column}) FROM {table})",
    ],
    "where": ["", "WHERE {column} = {value}", "WHERE {column} > {expression}"],
    "conflict": ["", "", "OR IGNORE", "OR REPLACE", "OR FAIL", "OR ROLLBACK"],
    "constraint": [
        *("", "TEXT", "REAL", "UNIQUE", "NOT NULL DEFAULT 1", "CHECK (b != 3)"),
        *("UNIQUE ON CONFLICT ROLLBACK", "REFERENCES t ON DELETE CASCADE"),
        "REFERENCES t DEFERRABLE INITIALLY DEFERRED",
    ],
    "columns": [
        "(a INTEGER PRIMARY KEY, b {constraint}, c {constraint})",
        "(a INTEGER PRIMARY KEY AUTOINCREMENT, b {constraint}, c)",
        "(a PRIMARY KEY DESC, b {constraint}, c) WITHOUT ROWID",
    ],
    "returning": ["", "", "RETURNING a, b"],
    "action": [
        "SELECT RAISE(ROLLBACK, 'no')",
        "SELECT RAISE(IGNORE)",
        "DELETE FROM {table} {where}",
    ],
    "schema": [
        *["CREATE TABLE {table} {columns}"] * 6,
        *("DROP TABLE {table}", "DROP INDEX i{number}", "ANALYZE", "REINDEX", "SELEC 1"),
        *("ALTER TABLE {table} ADD d {constraint}", "ALTER TABLE {table} DROP d"),
        *("ALTER TABLE {table} RENAME TO {table}", "PRAGMA defer_foreign_keys = 1"),
        "CREATE UNIQUE INDEX i{number} ON {table} ({column})",
        "CREATE INDEX i{number} ON {table} (date({column}))",
        "CREATE TRIGGER r{number} BEFORE INSERT ON {table} WHEN new.b = {number} BEGIN "
        "{action}; END",
        *("SAVEPOINT s", "ROLLBACK TO s", "RELEASE s"),
    ],
    "select": [
        "SELECT *, {expression} FROM {table} {where} ORDER BY a",
        "SELECT count(*), total(x.b) FROM {table} x LEFT JOIN {table} y USING ({column})",
        "SELECT a, rank() OVER (ORDER BY b) FROM {table} ORDER BY a",
    ],
    "statement": [
        *["INSERT {conflict} INTO {table} (a, b, c) VALUES ({value}, {value}, {value}) {returning}"]
        * 4,
        "INSERT INTO {table} (a, b) VALUES ({value}, {value}) ON CONFLICT DO UPDATE SET "
        "c = {value}",
        "INSERT {conflict} INTO {table} (b) SELECT {expression} FROM {table} ORDER BY a LIMIT 3",
        "UPDATE {conflict} {table} SET {column} = {expression} {where} {returning}",
        *("DELETE FROM {table} {where} {returning}", "{select}", "{schema}", "{schema}"),
    ],
}


class Generator(random.Random):
    def __getitem__(self, symbol):
        return self.choice(GRAMMAR[symbol]).format_map(self)


def in_plain_sqlite(connection, statements):
    try:
        with connection:
            connection.execute("BEGIN")
            return [
                (cursor.fetchall(), cursor.rowcount)
                for cursor in map(connection.execute, statements)
            ]
    except sqlite3.Error as error:
        return comparable(error)


def comparable(outcome):
    if isinstance(outcome, Exception):
        return type(outcome).__name__, outcome.args
    return [(result["rows"], result["rowcount"]) for result in outcome]


def compare(seed, drive, kinds):
    rng, batched, single = Generator(seed), drive(), drive()
    calls = [[f"CREATE TABLE {table} {rng['columns']}"] for table in "tu"]
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as plain:
        plain.execute("PRAGMA foreign_keys = ON")
        for round in range(12):
            calls += [[rng["statement"] for _ in range(rng.choice([1, 1, 3]))] for _ in range(20)]
            encoded = [("batch", {"statements": statements}) for statements in calls]
            for statements, call, outcome in zip(
                calls, encoded, batched.apply(encoded), strict=True
            ):
                expected = in_plain_sqlite(plain, statements)
                assert comparable(outcome) == expected, (seed, statements)
                assert comparable(*single.apply([call])) == expected, (seed, statements)
                kinds[expected[0] if isinstance(expected, tuple) else "ok"] += 1
            for (table,) in plain.execute("SELECT name FROM sqlite_master WHERE name GLOB '?'"):
                sql = f"SELECT * FROM {table} ORDER BY a"
                assert batched.machine.query(sql) == plain.execute(sql).fetchall(), seed
            assert batched.machine.state_hash() == single.machine.state_hash(), seed
            if round == 4:
                single.restart()
            elif round == 8:
                snapshot = batched.machine.snapshot()
                run_steps(
                    single.machine.restore_steps(snapshot.chunks(), batched.machine.position())
                )
                snapshot.release()
            calls = []
    batched.machine.close()
    single.machine.close()


@pytest.mark.parametrize(
    "seeds",
    [range(2), *(pytest.param(range(at, at + 4), marks=pytest.mark.slow) for at in (2, 6, 10))],
)
def test_random_sql_behaves_as_in_plain_sqlite(seeds, drive):
    kinds = Counter()
    for seed in seeds:
        compare(seed, drive, kinds)
    assert min(kinds[kind] for kind in ("ok", "IntegrityError", "OperationalError")) > 10 * len(
        seeds
    )
