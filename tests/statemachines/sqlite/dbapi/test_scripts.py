"""Scripts, and many rows. ``test_oracle`` compares random scripts with ``sqlite3``."""

import math
import sqlite3
from contextlib import ExitStack, closing

import pytest

from statemachines.sqlite import dbapi
from statemachines.sqlite.dbapi import scripts
from statemachines.sqlite.protocol import Statement
from statemachines.sqlite.transactions import queries
from tests.statemachines.sqlite.dbapi.targets import start_target


@pytest.fixture
def connection(tmp_path):
    with ExitStack() as cleanup:
        target = start_target("endpoints", tmp_path, cleanup)
        connection = cleanup.enter_context(closing(dbapi.connect(target)))
        connection.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, a, b)")
        connection.commit()
        yield connection


@pytest.fixture
def offers(monkeypatch):
    """The following writes of each request. Members do not stop for lack of time."""
    seen, encode = [], Statement.encode_query
    monkeypatch.setattr(queries, "FOLLOWING_S_MAX", 600)
    monkeypatch.setattr(
        Statement, "encode_query", lambda it, more=(): seen.append(more) or encode(it, more)
    )
    return seen


def inserts(count, values="1, 2"):
    return f"INSERT INTO t (a, b) VALUES ({values});" * count


def test_a_script_needs_few_requests_of_limited_size(connection, offers):
    connection.executescript(inserts(2500))
    assert len(offers) <= 5
    offers.clear()
    connection.executescript(inserts(30, f"1, '{'é' * 50_000}'"))
    assert 0 < max(len("".join(each)) for each in offers) <= scripts.FOLLOWING_CHARACTERS_MAX
    connection.commit()
    assert connection.execute("SELECT count(*) FROM t").fetchall() == [(2530,)]


def test_writes_that_a_member_leaves_are_not_sent_again_and_again(connection, offers, monkeypatch):
    monkeypatch.setattr(queries, "FOLLOWING_S_MAX", -1)
    connection.executescript(inserts(100))
    assert len(offers) >= 100 and sum(map(len, offers)) <= 200
    assert connection.total_changes == 100


def test_the_commit_stores_the_random_numbers_and_counters_that_a_script_has_seen(connection):
    counters = inserts(1, "last_insert_rowid(), changes() || ' ' || total_changes()")
    connection.executescript((inserts(3, "random(), current_timestamp") + counters) * 3)
    seen = connection.execute("SELECT * FROM t").fetchall()
    assert seen[-1] == (12, 11, "1 11") and len({a for _, a, _ in seen}) == 12
    connection.commit()
    assert connection.execute("SELECT * FROM t").fetchall() == seen


def test_a_trigger_that_reads_counters_can_come_and_go_within_a_script(connection):
    note = "UPDATE t SET b = total_changes() WHERE id = new.id"
    script = f"{inserts(2)} CREATE TRIGGER note AFTER INSERT ON t BEGIN {note}; END; {inserts(2)}"
    script += f"SAVEPOINT s; DROP TRIGGER note; {inserts(2)} ROLLBACK TO s; {inserts(2)}"
    with closing(sqlite3.connect(":memory:")) as plain:
        plain.executescript(f"CREATE TABLE t (id INTEGER PRIMARY KEY, a, b); BEGIN; {script}")
        expected = plain.execute("SELECT * FROM t").fetchall()
    connection.executescript(script)
    connection.commit()
    assert connection.execute("SELECT * FROM t").fetchall() == expected


def test_the_settings_of_the_connection_apply_to_all_writes(connection):
    connection.executescript("PRAGMA case_sensitive_like = ON;" + inserts(4, "'a' LIKE 'A', 0"))
    connection.executescript("PRAGMA case_sensitive_like = OFF;" + inserts(2, "'a' LIKE 'A', 0"))
    connection.commit()
    assert connection.execute("SELECT group_concat(a, '') FROM t").fetchall() == [("000011",)]


def test_a_trace_callback_gets_the_statements_that_run(connection):
    traced, statements = [], [f"INSERT INTO t (id) VALUES ({key});" for key in (1, 2, 3, 1, 4)]
    connection.execute("BEGIN")
    connection.set_trace_callback(traced.append)
    with pytest.raises(sqlite3.IntegrityError):
        connection.executescript("".join(statements))
    assert traced == statements[:4]


def test_many_rows_keep_their_values_and_types(connection):
    floats = [0.1, -0.0, 5e-324, math.inf, -math.inf, 1.0]
    others = [None, 1, 1.0, -(2**63), "", "é\0😀", b"", b"12345678", math.inf]
    rows = [(key, floats[key % 6], others[key % 9]) for key in range(90)]
    connection.executemany("INSERT INTO t VALUES (?, ?, ?)", rows)
    for _ in "under the lease", "in a snapshot":
        assert repr(connection.execute("SELECT * FROM t").fetchall()) == repr(rows)
        assert connection.execute("SELECT x'00' FROM t").fetchall() == [(b"\0",)] * 90
        connection.commit()


def test_executemany_checks_and_adapts_values_of_the_base_types(connection, monkeypatch):
    insert = "INSERT INTO t (a) VALUES (?)"
    for value, error in (2**63, OverflowError), ("\ud800", UnicodeEncodeError):
        with pytest.raises(error):
            connection.executemany(insert, [[0.5], [value]])
    monkeypatch.setitem(sqlite3.adapters, (float, sqlite3.PrepareProtocol), str)
    connection.executemany(insert, [[0.5]])
    assert connection.execute("SELECT a FROM t").fetchall() == [(0.5,), (0.5,), ("0.5",)]
