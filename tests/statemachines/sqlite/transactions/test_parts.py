"""Results beyond ``result_bytes_max``, which arrive in parts from one snapshot."""

import asyncio
import json
import random
import sqlite3

import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import create_async_engine

from consensus import Replica
from consensus.plugins import in_utf8
from statemachines.sqlite import Database, dbapi
from statemachines.sqlite.machine import store_without_functions
from statemachines.sqlite.store import readers, store
from statemachines.sqlite.transactions import parts
from tests.interop import free_ports
from tests.waiting import wait_until_sync

ALL = "SELECT k, v FROM t ORDER BY k"
ROWS = [(k, 0) for k in range(200)]
PART_ROWS = 11
LEVELS = [None, "DEFERRED", "IMMEDIATE"]


class Small(Database):
    result_bytes_max = 3_000


@pytest.fixture(autouse=True)
def small_parts(monkeypatch):
    monkeypatch.setattr(parts, "PART_BYTES", 1_000)


def fill(database):
    database.execute("CREATE TABLE t (k INTEGER PRIMARY KEY, v COUNTED)")
    database.executemany("INSERT INTO t VALUES (?, ?)", ROWS)


@pytest.fixture
def replica(tmp_path):
    replica = Replica("127.0.0.1:1", engine="local")
    replica.database = replica.replicate(machine := Small())
    with replica:
        replica.store = store_without_functions(machine)
        fill(replica.database)
        yield replica


def lose_snapshots(replica):
    for read in replica.store.open_reads.take_surplus(0):
        replica.store.end_read(read.reader)
    with replica.store.batches.for_transaction() as writer:
        writer.run("SELECT 1")


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.slow_variants
def test_a_cursor_holds_one_part_and_sees_no_later_write(replica, level):
    connection, found = dbapi.connect(replica, isolation_level=level), []
    for row in (cursor := connection.execute(ALL)):
        assert len(cursor._rows) < PART_ROWS
        found.append(row)
        if row[0] in (20, 60):
            connection.execute("UPDATE t SET v = v + 1")
        if row[0] == 100:
            connection.commit()
    assert found == ROWS
    assert connection.execute(ALL).fetchall() == [(k, 2) for k, _ in ROWS]


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.slow_variants
def test_cursors_take_turns_and_outlast_the_commit(replica, level, monkeypatch):
    monkeypatch.setitem(sqlite3.converters, "COUNTED", bytes)
    connection = dbapi.connect(replica, isolation_level=level, detect_types=dbapi.PARSE_DECLTYPES)
    first, second = connection.execute(ALL), connection.execute(f"{ALL} DESC")
    connection.commit()
    replica.database.execute("DELETE FROM t")
    expected = [(k, b"0") for k, _ in ROWS]
    assert list(zip(first, second, strict=True)) == list(zip(expected, expected[::-1], strict=True))


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.slow_variants
def test_a_cursor_continues_after_each_loss_of_its_snapshot(replica, level):
    cursor, found = dbapi.connect(replica, isolation_level=level).execute(ALL), []
    while rows := cursor.fetchmany(45):
        found += rows
        lose_snapshots(replica)
    assert found == ROWS


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize("change", ["UPDATE t SET v = 1 WHERE k = 3", "DELETE FROM t WHERE k > 5"])
@pytest.mark.slow_variants
def test_a_cursor_raises_for_good_if_its_rows_have_changed(replica, level, change):
    cursor = dbapi.connect(replica, isolation_level=level).execute(ALL)
    assert cursor.fetchmany(50) == ROWS[:50]
    replica.database.execute(change)
    lose_snapshots(replica)
    for _ in range(2):
        with pytest.raises(dbapi.SerializationFailure):
            cursor.fetchall()


@pytest.mark.parametrize(("changed", "conflicts"), [(90, True), (190, False)])
def test_a_write_conflicts_with_changes_of_the_parts_that_were_read(replica, changed, conflicts):
    connection = dbapi.connect(replica)
    connection.execute(ALL).fetchmany(100)
    replica.database.execute("UPDATE t SET v = 1 WHERE k = ?", [changed])
    try:
        connection.execute("DELETE FROM t")
    except dbapi.SerializationFailure:
        assert conflicts
    else:
        assert not conflicts


@pytest.mark.parametrize("level", LEVELS)
def test_an_error_in_a_late_row_never_looks_like_the_end(replica, level):
    connection = dbapi.connect(replica, isolation_level=level)
    cursor = connection.execute("SELECT k, json(iif(k = 150, '{', 1)) FROM t")
    connection.execute("SELECT 1")
    assert len(cursor.fetchmany(100)) == 100
    for _ in range(2):
        with pytest.raises(dbapi.OperationalError, match="malformed JSON"):
            cursor.fetchall()


@pytest.mark.parametrize("end", ["fetch", "close", "drop", "close the connection", "abandon"])
@pytest.mark.slow_variants
def test_the_member_frees_the_snapshot(replica, monkeypatch, end):
    monkeypatch.setattr(store, "_EXPIRY_INTERVAL_S", 0.05)
    connection = dbapi.connect(replica, isolation_level=None)
    cursor = connection.execute(ALL)
    assert replica.store.open_reads
    if end == "fetch":
        cursor.fetchall()
    elif end == "close":
        cursor.close()
    elif end == "drop":
        del cursor
    elif end == "abandon":
        monkeypatch.setattr(readers, "OPEN_S_MAX", 0)
    else:
        connection.close()
    wait_until_sync(lambda: not replica.store.open_reads, 30)


def test_returning_keeps_its_limit(replica):
    with pytest.raises(dbapi.DataError, match="result_bytes_max"):
        dbapi.connect(replica, isolation_level=None).execute("DELETE FROM t RETURNING *")


def test_asyncio_and_sqlalchemy_fetch_parts(replica):
    async def read():
        cursor = await dbapi.connect_async(replica, isolation_level=None).execute(ALL)
        assert [row async for row in cursor] == ROWS
        engine = create_async_engine("sqlite+raftyard://", connect_args={"target": replica})
        async with engine.connect() as connection:
            assert (await connection.exec_driver_sql(ALL)).all() == ROWS
            stream = await connection.stream(sqlalchemy.text(ALL))
            assert await stream.fetchmany(5) == ROWS[:5]
            assert len(stream._real_result.cursor._cursor._rows) < PART_ROWS
            assert [row async for row in stream] == ROWS[5:]
        await engine.dispose()

    asyncio.run(read())


@pytest.mark.slow
@pytest.mark.parametrize("level", LEVELS)
def test_a_cursor_survives_the_member_from_which_it_reads(members, level):
    urls = {name: f"127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)}
    machines = {name: Small() for name in urls}
    databases = [members.run(name, machines[name], client_address=urls[name]) for name in urls]
    fill(databases[0])
    connection = dbapi.connect(list(urls.values()), isolation_level=level, timeout=60, lease_s=60)
    cursor = connection.execute(ALL)
    assert cursor.fetchmany(50) == ROWS[:50]
    stores = {name: store_without_functions(machine) for name, machine in machines.items()}
    (name,) = (it for it in urls if stores[it].open_reads or stores[it].writer.unfinished)
    members.replicas[name].stop()
    assert cursor.fetchall() == ROWS[50:]
    connection.close()


def test_a_transaction_is_refused_when_its_utf8_passes_the_limit(tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    replica = Replica(address, directory=tmp_path / "member", command_bytes_max=1 << 20)
    replica.replicate(Database())
    with replica:
        connection = dbapi.connect(replica)
        connection.execute("CREATE TABLE t (text, data)")
        insert = "INSERT INTO t VALUES (?, ?)", ["я" * 50_000, b"x"]
        for _ in range(10):
            connection.execute(*insert)
        connection.commit()
        for _ in range(10):
            connection.execute(*insert)
        with pytest.raises(dbapi.DataError, match="--max-command-bytes"):
            connection.execute(*insert)
        with pytest.raises(dbapi.OperationalError, match="rolled back"):
            connection.commit()
        assert connection.execute("SELECT text FROM t").fetchall() == [("я" * 50_000,)] * 10


def test_a_call_in_utf8_has_the_same_meaning():
    pieces = [*'\\"uU0\0\n\x1f\x7fя\u2028\ufeff\ufffe😀', "\ud83d", "\ude00", "\\u0041"]
    choose = random.Random(1)
    for _ in range(2_000):
        call = json.dumps(["".join(choose.choices(pieces, k=6))]).encode()
        assert json.loads(in_utf8(call).decode()) == json.loads(call)
    assert in_utf8(json.dumps("я😀").encode()) == '"я😀"'.encode()


def test_a_read_can_have_as_many_variables_as_the_members_sqlite_allows(replica):
    plain = sqlite3.connect(":memory:")
    count = min(40_000, plain.getlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER))
    plain.close()
    sql = f"SELECT count(*) FROM t WHERE k IN ({','.join('?' * count)})"
    for level in None, "IMMEDIATE":
        with dbapi.connect(replica, isolation_level=level) as connection:
            assert connection.execute(sql, range(count)).fetchall() == [(len(ROWS),)]
