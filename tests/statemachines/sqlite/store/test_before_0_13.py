"""Until a group activates release 0.13, its commands have the results of release 0.12."""

import contextlib
import sqlite3

import pytest

from consensus import command
from statemachines.sqlite.store import rules
from tests.statemachines.sqlite.schema_changes.shop import REBUILD, RECIPE, SCHEMA, STATE
from tests.statemachines.sqlite.schema_changes.shops import migration, shop
from tests.statemachines.sqlite.store.collations import Numbers


@pytest.fixture(autouse=True)
def old_release(monkeypatch):
    monkeypatch.setattr(rules.context, "release", lambda: (0, 12))


def test_a_script_cannot_turn_foreign_keys_off(drive):
    driver = drive(shop(SCHEMA, RECIPE))
    _, error = driver.apply([migration(1, SCHEMA), migration(2, RECIPE)])
    assert error.args[0].startswith("changing PRAGMA foreign_keys is not allowed here")
    assert driver.machine.query(STATE) == [(1, 3)]
    assert "needs Raftyard 0.13 on all members" in driver.machine.problems()[0]


def test_a_drop_deletes_child_rows(drive):
    driver = drive(shop(SCHEMA, REBUILD))
    assert driver.apply([migration(1, SCHEMA), migration(2, REBUILD)]) == [None, None]
    assert driver.machine.query(STATE) == [(2, 0)]


def test_settings_are_ignored(drive, monkeypatch):
    def read_many(self):
        cursor = self.db.execute("VALUES (1), (2), (3)")
        cursor.arraysize = 2
        return len(cursor.fetchmany())

    def read_bytes(self):
        self.db.text_factory = bytes

    driver = drive(shop(read_many=command(read_many), read_bytes=command(read_bytes)))
    calls = [("read_many", {}), ("read_bytes", {})]
    calls += [("execute", {"sql": f"PRAGMA {it}"}) for it in ("encoding=UTF16", "max_page_count=9")]
    count, *others = driver.apply(calls)
    assert count == 1 and not any(isinstance(each, Exception) for each in others)
    monkeypatch.setattr(rules.context, "release", lambda: (0, 13))
    count, *others = driver.apply(calls)
    assert count == 2 and [type(each).__name__ for each in others] == ["NotSupportedError"] * 3


def test_a_command_can_catch_the_error_of_a_collation(drive):
    driver = drive(Numbers)
    driver.execute("CREATE TABLE t (a UNIQUE COLLATE numbers)", "INSERT INTO t VALUES ('1')")
    assert driver.apply([("attempt", {"sql": "INSERT OR REPLACE INTO t VALUES ('x')"})]) == [None]
    assert driver.machine.query("SELECT a FROM t NOT INDEXED") == [("x",)]


def test_a_command_reports_its_own_error_after_a_rollback_within_a_loop(drive):
    def insert_again(self):
        for row in self.db.execute("VALUES (1)"):
            with contextlib.suppress(sqlite3.IntegrityError):
                self.db.execute("INSERT OR ROLLBACK INTO t VALUES (?)", row)
        raise ValueError("duplicates")

    driver = drive(shop(insert_again=command(insert_again)))
    driver.execute("CREATE TABLE t (a UNIQUE)", "INSERT INTO t VALUES (1)")
    assert "duplicates" in str(*driver.apply([("insert_again", {})]))
