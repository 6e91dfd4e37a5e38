"""Migrations in a running group."""

import sqlite3

import pytest

from consensus import InvalidCommand
from consensus.engines.native.policy import MemberPolicy
from consensus.errors import StorageError
from tests.statemachines.sqlite.members import alone
from tests.statemachines.sqlite.store.releases import release

pytestmark = pytest.mark.slow

FIRST = "CREATE TABLE t (a); INSERT INTO t VALUES (1)"
SECOND = "UPDATE t SET a = a * 10; ALTER TABLE t ADD b DEFAULT 0"


def test_a_migration_is_applied_once_at_the_end_of_a_rolling_upgrade(members, monkeypatch):
    monkeypatch.setattr("consensus.deployment.versions.admission.START_S", 0)
    shops = {name: members.run(name, release(FIRST)) for name in "abc"}
    assert [shop.query("SELECT * FROM t") for shop in shops.values()] == [[(1,)]] * 3
    members.wait_for_reports()
    for name in "ab":
        shops[name] = members.run(name, release(FIRST, SECOND))
        shops[name].execute("INSERT INTO t VALUES (2)")
    with pytest.raises(sqlite3.OperationalError, match="when all members have it"):
        shops["a"].query("SELECT b FROM t")
    with pytest.raises(InvalidCommand, match="member c"):
        shops["a"].mark()
    shops["c"] = members.run("c", release(FIRST, SECOND))
    shops["c"].mark()
    shops["a"] = members.run("a", release(FIRST, SECOND))
    for shop in shops.values():
        assert shop.query("SELECT * FROM t") == [(10, 1), (20, 1), (20, 1)]


@alone
def test_failed_edited_and_missing_migrations_are_reported(members):
    shop = members.run("a", release(FIRST, SECOND + "; DROP TABEL x"))
    assert shop.query("SELECT * FROM t") == [(1,)]
    with pytest.raises(sqlite3.OperationalError, match=r"migration 2 of Shop failed.*TABEL"):
        shop.mark()
    members.wait_for_problem("a", "migration 2 of Shop failed")
    assert members.run("a", release(FIRST, SECOND)).query("SELECT * FROM t") == [(10, 0)]
    members.run("a", release(FIRST + ", (2)"))
    members.wait_for_problem("a", "migration 1 of Shop was edited")
    members.wait_for_problem("a", "the database has 2 migrations")


def test_versions_and_settings_are_checked(members, monkeypatch):
    monkeypatch.setattr(MemberPolicy, "awaits_all_founders", False)  # c never starts
    members.run("a", release())
    members.run("b", release(foreign_keys=False))
    members.wait_for_problem("a", "foreign_keys=False")
    members.wait_for_problem("b", f"SQLite 3.{sqlite3.sqlite_version_info[1]}")
    with pytest.raises(StorageError, match="needs SQLite 4"):
        members.run("c", release(sqlite_version_min=(4,)))
