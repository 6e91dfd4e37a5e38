"""What programs for ``sqlite3`` rely on, with ``transactions=sqlite3``."""

import asyncio
import sqlite3
from contextlib import closing

import pytest

from consensus import SyncClient
from consensus.launcher.cluster import Cluster, Program
from statemachines.sqlite import dbapi
from tests.waiting import wait_until_sync


def test_a_function_that_the_members_lack_fails_only_where_it_is_used(address):
    with closing(dbapi.connect(f"raftyard://{address}?transactions=sqlite3")) as connection:
        connection.create_function("regexp", 2, max)
        connection.create_aggregate("spread", 1, list)
        connection.create_collation("german", max)
        with pytest.raises(sqlite3.OperationalError, match="no such function: spread"):
            connection.execute("SELECT spread(1)")
        with pytest.raises(sqlite3.OperationalError, match="no such collation sequence: german"):
            connection.execute("SELECT 'a' < 'b' COLLATE german")
        with pytest.raises(dbapi.NotSupportedError, match="define_functions"):
            connection.create_function("lower", 1, str.casefold)
        with pytest.raises(dbapi.NotSupportedError, match="define_functions"):
            connection.create_collation("nocase", max)


def test_busy_timeout_sets_the_wait_for_other_writers(address):
    url = f"raftyard://{address}?transactions=sqlite3&lease_s=600&timeout=600"
    with (
        closing(dbapi.connect(url)) as holder,
        closing(dbapi.connect(url)) as waiter,
        closing(sqlite3.connect(":memory:", timeout=600)) as plain,
    ):
        for value in "", "= -1", "(0x10)", "= 1500.0", "= '20'", "":
            pragma = f"PRAGMA busy_timeout {value}"
            assert waiter.execute(pragma).fetchall() == plain.execute(pragma).fetchall()
        holder.execute("BEGIN IMMEDIATE")
        for sql in "BEGIN IMMEDIATE", "CREATE TABLE t (a)":
            with pytest.raises(dbapi.LockTimeout, match=r"0\.02 s"):
                waiter.execute(sql)


def test_views_and_triggers_see_the_counters_of_earlier_transactions(address):
    script = """
        CREATE TABLE t (a);
        CREATE TABLE seen (id, count, total);
        CREATE VIEW counters AS SELECT last_insert_rowid(), changes(), total_changes();
        CREATE TRIGGER note BEFORE DELETE ON t BEGIN INSERT INTO seen SELECT * FROM counters; END;
        INSERT INTO t VALUES (1), (2), (3);
        DELETE FROM t WHERE a = 1;
        INSERT INTO t (rowid) VALUES (9), (0);
        CREATE INDEX by_a ON t (a);
        BEGIN; DELETE FROM t WHERE a = 2; COMMIT;
        DELETE FROM t WHERE a = 8;
        DELETE FROM t;
    """
    results = []
    for connection in sqlite3.connect(":memory:"), dbapi.connect([address], transactions="sqlite3"):
        with closing(connection):
            connection.executescript(script)
            rows = connection.execute("SELECT * FROM seen UNION ALL SELECT * FROM counters")
            results.append(rows.fetchall())
    assert results[0] == results[1]


def test_an_insert_of_several_rows_reads_the_rowids_of_sqlite3_or_fails(address):
    script = """
        CREATE TABLE t (a);
        CREATE TABLE defaults (a, b DEFAULT (last_insert_rowid()));
        CREATE TABLE keyed (a PRIMARY KEY) WITHOUT ROWID;
        CREATE TABLE watched (a);
        CREATE TRIGGER watch AFTER INSERT ON watched BEGIN SELECT 1; END;
        CREATE TABLE source (a);
        INSERT INTO source VALUES (10), (20), (30);
    """
    accepted = [
        "INSERT INTO t (a) VALUES (last_insert_rowid()), (7)",
        "INSERT INTO t SELECT last_insert_rowid() FROM source WHERE a = 10",
        "INSERT INTO t SELECT (SELECT last_insert_rowid()) FROM source",
        "INSERT INTO t SELECT last_insert_rowid() FROM t",
        "INSERT INTO t SELECT last_insert_rowid() FROM source RETURNING a",
        "INSERT INTO keyed SELECT a + last_insert_rowid() FROM source",
        "INSERT INTO watched SELECT last_insert_rowid() FROM source",
        "INSERT INTO defaults (a) VALUES (1), (2)",
    ]
    refused = [
        "INSERT INTO t VALUES (7), (last_insert_rowid())",
        "INSERT INTO t VALUES (7), ((SELECT last_insert_rowid()))",
        'WITH x AS (SELECT 1) REPLACE INTO main."t" SELECT LAST_INSERT_ROWID() FROM source',
    ]
    with (
        closing(sqlite3.connect(":memory:", isolation_level=None)) as plain,
        closing(dbapi.connect([address], isolation_level=None)) as driver,
    ):
        for connection in plain, driver:
            connection.executescript(script)
            for sql in accepted:
                connection.execute(sql).fetchall()
            connection.executemany("INSERT INTO t SELECT last_insert_rowid() + ?", [[1], [2]])
        for sql in refused:
            with pytest.raises(dbapi.NotSupportedError, match="lastrowid"):
                driver.execute(sql)
            driver.execute("BEGIN")
            with pytest.raises(dbapi.NotSupportedError, match="lastrowid"):
                driver.execute(sql)
            with pytest.raises(dbapi.Error):
                driver.commit()
        for table in "t", "defaults", "keyed", "watched":
            sql = f"SELECT * FROM {table}"
            assert driver.execute(sql).fetchall() == plain.execute(sql).fetchall()


def test_an_asynchronous_connection_is_used_like_one_of_aiosqlite(address):
    async def main():
        connection = await dbapi.connect_async([address], transactions="sqlite3")
        async with connection.executescript("CREATE TABLE t (a)"):
            assert await connection.execute_insert("INSERT INTO t VALUES (7)") == (1,)
        await asyncio.create_task(connection.executemany("INSERT INTO t VALUES (?)", [[8]]))
        async with connection.execute("SELECT a FROM t", None) as cursor:
            assert await cursor.fetchone() == (7,)
        with pytest.raises(dbapi.ProgrammingError, match="closed cursor"):
            await cursor.fetchone()
        await (await connection.cursor()).execute("DELETE FROM t WHERE a = 7")
        assert await connection.execute_fetchall("SELECT a FROM t") == [(8,)]
        assert connection.total_changes == 3
        await connection.close()

    asyncio.run(main())


@pytest.mark.slow
def test_a_transaction_continues_after_the_leader_was_killed(tmp_path):
    with (
        Cluster(Program.serve("statemachines:Database"), tmp_path) as cluster,
        closing(SyncClient(cluster.endpoints)) as client,
    ):
        leaders = []

        def has_leader():
            leaders.append(max(client.status().values(), key=lambda s: s["term"])["leader"])
            return leaders[-1] is not None

        wait_until_sync(has_leader, 60)
        leader = cluster.named(leaders[-1])
        endpoints = sorted(cluster.endpoints, key=lambda each: each != leader.client)
        url = f"raftyard://{','.join(endpoints)}?transactions=sqlite3&timeout=120&lease_s=120"
        with closing(dbapi.connect(url)) as writer, closing(dbapi.connect(url)) as reader:
            writer.execute("CREATE TABLE t (a)")
            assert writer.execute("INSERT INTO t VALUES ('before')").lastrowid == 1
            cluster.kill(leader)
            assert reader.execute("SELECT a FROM t").fetchall() == []
            assert writer.execute("INSERT INTO t VALUES ('after')").lastrowid == 2
            writer.commit()
            assert reader.execute("SELECT a FROM t").fetchall() == [("before",), ("after",)]
