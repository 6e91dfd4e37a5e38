"""The driver on one member, compared with ``sqlite3`` where both promise the same."""

import asyncio
import datetime
import enum
import random
import sqlite3
from contextlib import closing

import pytest

from consensus import Replica, command
from statemachines import Counter
from statemachines.sqlite import Database, dbapi


class Median:
    def __init__(self):
        self.values = []

    def step(self, value):
        self.values.append(value)

    def finalize(self):
        return sorted(self.values)[len(self.values) // 2]


class Extended(Database):
    result_bytes_max = 1_000_000

    @classmethod
    def define_functions(cls, functions):
        super().define_functions(functions)
        functions.create_function("fold", 1, str.casefold, deterministic=True)
        functions.create_function("dice", 0, lambda: functions.random().randrange(10**12))
        functions.create_aggregate("median", 1, Median)
        functions.create_collation("backwards", lambda a, b: (a < b) - (a > b))

    @command
    def ask(self, sql):
        return self.db.execute(sql).fetchall()


@pytest.fixture
def replica(tmp_path):
    replica = Replica("127.0.0.1:1", engine="local")
    replica.database = replica.replicate(Extended())
    replica.counter = replica.replicate(Counter())
    with replica:
        yield replica


@pytest.fixture
def connect(replica):
    return lambda **options: dbapi.connect(replica, name="Extended", **options)


@pytest.fixture
def table(connect):
    """Return a connection that commits each statement, with the table t."""
    connection = connect(isolation_level=None)
    connection.executescript(
        "CREATE TABLE t (k INTEGER PRIMARY KEY, v); INSERT INTO t VALUES (1, 10), (2, 20)"
    )
    return connection


def rows(connection, sql="SELECT * FROM t"):
    return connection.execute(sql).fetchall()


def outcome(connection, sql):
    try:
        cursor = connection.execute(sql)
        found = cursor.fetchall()
    except sqlite3.Error as error:
        return type(error), str(error), connection.in_transaction
    inserted = cursor.lastrowid if sql.startswith("INSERT") and cursor.rowcount > 0 else None
    return found, cursor.description, cursor.rowcount, inserted, connection.in_transaction


@pytest.mark.slow_variants
@pytest.mark.parametrize("seed", range(3))
def test_random_statements_have_the_results_of_sqlite3(connect, seed):
    rng, ours = random.Random(seed), connect(isolation_level=None)
    statements = [
        *("BEGIN", "begin immediate transaction;", "COMMIT", "END", "ROLLBACK"),
        *("SAVEPOINT s{s}", 'SAVEPOINT "s{s}"', "RELEASE s{s}", "ROLLBACK TO SAVEPOINT [s{s}]"),
        *("INSERT INTO t (a) VALUES ({n}), ({m})", "INSERT INTO t VALUES ({n}, {m}) RETURNING *"),
        *("UPDATE t SET a = a + 1 WHERE id > {n}", "DELETE FROM t WHERE a = {n}"),
        "WITH x(n) AS (SELECT {n}) DELETE FROM t WHERE id IN x",
        "WITH x AS (SELECT {n}) SELECT * FROM t WHERE id NOT IN x",
        *("SELECT * FROM t", "SELECT * FROM u", "CREATE TABLE u (a)", "DROP TABLE u", "SELEC"),
        *(
            "PRAGMA user_version = {n}",
            "PRAGMA user_version",
            "PRAGMA table_info(u)",
            "/* a */ SELECT 1",
        ),
    ]
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as theirs:
        for connection in ours, theirs:
            connection.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, a UNIQUE)")
        for sql in [*rng.choices(statements, k=250), "COMMIT", "SELECT * FROM t"]:
            sql = sql.format(n=rng.randrange(12), m=rng.randrange(12), s=rng.randrange(2))
            assert outcome(ours, sql) == outcome(theirs, sql), sql


def test_a_commit_stores_what_the_transaction_has_seen(connect, table):
    connection = connect()
    connection.execute("INSERT INTO t VALUES (3, random()), (4, strftime('%H:%M:%f'))")
    connection.execute("SELECT random(), dice()")
    with pytest.raises(dbapi.IntegrityError) as raised:
        connection.executemany("INSERT INTO t VALUES (?, dice())", ([k] for k in (5, 6, 1, 7)))
    assert type(raised.value) is sqlite3.IntegrityError
    assert raised.value.sqlite_errorname == "SQLITE_CONSTRAINT_PRIMARYKEY"
    connection.execute("INSERT INTO t VALUES (last_insert_rowid() + 10, randomblob(9))")
    seen = rows(connection)
    assert [k for k, _ in seen] == [1, 2, 3, 4, 5, 6, 16] and len(rows(table)) == 2
    connection.commit()
    assert rows(table) == seen


def test_a_transaction_costs_two_entries_and_a_read_costs_none(replica, connect, table):
    def calls(*statements):
        before = replica.status().applied_index
        with connect(lease_s=3600) as connection:
            for sql in statements:
                connection.execute(sql)
        return replica.status().applied_index - before

    assert calls("SELECT * FROM t", "SAVEPOINT s", "SELECT 1", "RELEASE s") == 0
    assert calls("SELECT * FROM t", *["INSERT INTO t (v) VALUES (1)"] * 30) == 2


def test_reads_see_one_snapshot_and_block_nobody(connect, table):
    reader = connect()
    assert rows(reader, "SELECT v FROM t WHERE k = 1") == [(10,)]
    table.execute("UPDATE t SET v = v + 1")
    assert rows(reader) == [(1, 10), (2, 20)]
    reader.commit()
    assert rows(reader) == [(1, 11), (2, 21)]


def test_write_skew_is_refused_until_the_rollback(connect, table):
    one, other = connect(), connect()
    assert rows(one, "SELECT sum(v) FROM t") == rows(other, "SELECT sum(v) FROM t")
    with one:
        one.execute("UPDATE t SET v = v - 30 WHERE k = 1")
    for sql in "UPDATE t SET v = v - 30 WHERE k = 2", "INSERT INTO t VALUES (3, 0)", "COMMIT":
        with pytest.raises(dbapi.SerializationFailure):
            other.execute(sql)
    assert rows(other) == [(1, -20), (2, 20)]


def test_a_write_to_other_rows_is_no_conflict(connect, table):
    with connect() as connection:
        connection.execute("SELECT v FROM t WHERE k = 1")
        table.execute("UPDATE t SET v = 0 WHERE k = 2")
        connection.execute("UPDATE t SET v = 11 WHERE k = 1")
    with connection:
        connection.execute("SELECT random()")
        connection.execute("UPDATE t SET v = v + 1 WHERE k = 1")
    assert rows(table) == [(1, 12), (2, 0)]


def test_a_closed_snapshot_is_replaced_only_by_an_equal_one(connect, table, monkeypatch):
    monkeypatch.setattr("statemachines.sqlite.store.readers.OPEN_S_MAX", 0)
    unchanged, changed = connect(), connect()
    unchanged.execute("SELECT v FROM t WHERE k = 1")
    changed.execute("SELECT v FROM t WHERE k = 2")
    table.execute("UPDATE t SET v = 0 WHERE k = 2")
    assert rows(unchanged) == [(1, 10), (2, 0)]
    with pytest.raises(dbapi.SerializationFailure):
        rows(changed)


def test_only_a_write_to_the_database_ends_a_transaction(replica, connect, table, tmp_path):
    connection = connect()
    connection.execute("INSERT INTO t VALUES (3, random())")
    seen = rows(connection)
    replica.counter.add(1)
    with pytest.raises(sqlite3.IntegrityError):
        replica.database.execute("INSERT INTO t VALUES (1, 1)")
    assert rows(connection) == seen
    replica.backup(tmp_path / "backup")
    assert rows(connection) == seen
    connection.commit()
    for end in connection.commit, lambda: rows(connection):
        connection.execute("DELETE FROM t")
        replica.database.ask("UPDATE t SET v = v")
        with pytest.raises(dbapi.SerializationFailure, match="lost its lease"):
            end()
        connection.rollback()
    assert rows(table) == seen


def test_writers_wait_for_the_holder_but_not_for_a_dead_one(connect, table):
    holder = connect(lease_s=3600)
    holder.execute("DELETE FROM t")
    for level in None, "DEFERRED", "IMMEDIATE":
        with pytest.raises(dbapi.LockTimeout, match="database is locked"):
            connect(isolation_level=level, timeout=0.02).execute("INSERT INTO t VALUES (3, 30)")
    holder.rollback()
    dead = connect(lease_s=0.1)
    dead.execute("DELETE FROM t")
    table.execute("INSERT INTO t VALUES (3, 30)")
    with pytest.raises(dbapi.SerializationFailure):
        dead.commit()
    assert len(rows(table)) == 3


def test_a_rollback_by_sqlite_lets_no_later_part_be_committed(connect, table):
    connection = connect()
    connection.execute("INSERT INTO t VALUES (3, 30)")
    with pytest.raises(dbapi.IntegrityError):
        connection.execute("INSERT OR ROLLBACK INTO t VALUES (1, 0)")
    with pytest.raises(dbapi.OperationalError, match="rolled back"):
        connection.execute("INSERT INTO t VALUES (4, 40)")
    connection.rollback()
    assert len(rows(connection)) == 2


def test_foreign_keys_can_be_turned_off_to_rebuild_a_table(connect, table):
    table.executescript(
        """CREATE TABLE children (k REFERENCES t ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED);
           INSERT INTO children VALUES (1), (2); PRAGMA foreign_keys = OFF;
           BEGIN; PRAGMA foreign_keys = OFF;
           CREATE TABLE new (k INTEGER PRIMARY KEY); INSERT INTO new SELECT k FROM t;
           DROP TABLE t; ALTER TABLE new RENAME TO t; COMMIT; DELETE FROM t WHERE k = 2"""
    )
    other = connect(timeout=0)
    assert rows(table, "PRAGMA foreign_keys") + rows(other, "PRAGMA foreign_keys") == [(0,), (1,)]
    assert rows(other, "SELECT * FROM children") == [(1,), (2,)]
    other.execute("INSERT INTO children VALUES (9)")
    with pytest.raises(dbapi.IntegrityError, match=r"^FOREIGN KEY"):
        other.commit()
    other.execute("DELETE FROM t")
    assert rows(other, "SELECT * FROM children") == [(2,)]


def test_values_are_adapted_and_converted_as_in_sqlite3(connect, monkeypatch):
    class Colour(enum.StrEnum):
        RED = "red"

    monkeypatch.setitem(sqlite3.adapters, (datetime.time, sqlite3.PrepareProtocol), str)
    monkeypatch.setitem(sqlite3.converters, "MARKED", lambda data: [data])
    values = [None, True, -(2**63), 0.1, float("inf"), float("nan"), "ä\0", Colour.RED]
    values += [
        memoryview(b"\xff"),
        bytearray(b"a"),
        datetime.time(3),
        enum.IntEnum("E", "A").A,
    ]
    options = {"detect_types": dbapi.PARSE_DECLTYPES | dbapi.PARSE_COLNAMES}

    def results(connection):
        connection.execute("CREATE TABLE m (plain, marked MARKED (3))")
        connection.executemany("INSERT INTO m VALUES (:v, 'x')", [{"v": v} for v in values])
        select = "SELECT *, ? AS \"a [marked]\", marked || '?' FROM m WHERE rowid > ? -- ?"
        for _ in "in the transaction", "after it":
            cursor = connection.execute(select, [1, 0])
            yield cursor.description, repr(cursor.fetchall())
            connection.commit()

    ours = connect(**options)
    with closing(sqlite3.connect(":memory:", **options)) as theirs:
        assert list(results(ours)) == list(results(theirs))
    assert rows(ours, "UPDATE OR IGNORE main.m SET marked = 1 RETURNING marked;")[0] == ([b"1"],)
    for wrong, error in (
        (2**63, OverflowError),
        ({}, dbapi.ProgrammingError),
        ("\ud800", UnicodeError),
    ):
        with pytest.raises(error):
            ours.execute("SELECT ?", [wrong])
    ours.row_factory = sqlite3.Row
    assert dict(ours.execute("SELECT 1 AS a").fetchone()) == {"a": 1}


def test_functions_and_collations_work_in_indexes_queries_and_hashes(connect):
    with connect() as connection:
        connection.executescript(
            """CREATE TABLE w (text PRIMARY KEY COLLATE backwards) WITHOUT ROWID;
               CREATE UNIQUE INDEX folded ON w (fold(text));
               INSERT OR IGNORE INTO w VALUES ('a'), ('Maß'), ('MASS'), ('z')"""
        )
    assert rows(connection, "SELECT * FROM w ORDER BY 1") == [("z",), ("a",), ("Maß",)]
    assert rows(connection, "SELECT median(text) FROM w") == [("a",)]
    with pytest.raises(dbapi.NotSupportedError, match="define_functions"):
        connection.create_function("f", 0, int)
    machine = Extended()
    machine.execute("CREATE TABLE w (text PRIMARY KEY COLLATE backwards) WITHOUT ROWID")
    assert machine.state_hash() != Extended().state_hash()
    assert machine.environment().startswith(f"{Database().environment().partition(',')[0]}")
    assert "4 functions" in machine.environment() and "functions" not in Database().environment()


@pytest.mark.slow
def test_a_dump_creates_the_database_again(connect, table):
    table.executescript(
        """CREATE TABLE "a b" (id INTEGER PRIMARY KEY AUTOINCREMENT, v, g AS (typeof(v)));
           INSERT INTO "a b" (v) VALUES (0.1), (-9e999), (x'00'), ('it''s' || char(0, 13)), (7);
           DELETE FROM "a b" WHERE id = 5;
           CREATE TABLE large (k PRIMARY KEY, v) WITHOUT ROWID;
           INSERT INTO large SELECT id, zeroblob(400000) FROM "a b";
           CREATE VIRTUAL TABLE f USING fts5 (text); INSERT INTO f (rowid, text) VALUES (8, 'owl');
           CREATE VIRTUAL TABLE e USING fts5 (v, content = t); INSERT INTO e (e) VALUES ('rebuild');
           CREATE VIRTUAL TABLE r USING rtree (id, a, b); INSERT INTO r VALUES (4, 1, 2);
           CREATE VIEW v AS SELECT 1 -- a comment
           ; CREATE TRIGGER x AFTER INSERT ON t BEGIN DELETE FROM f; END; PRAGMA user_version = 3"""
    )
    script = "\n".join(table.iterdump())
    assert dbapi.RESERVED_PREFIX not in script and not table.in_transaction
    selects = [
        '* FROM "a b"',
        "k, length(v) FROM large",
        "rowid FROM f('owl')",
        "rowid FROM e('20')",
    ]
    selects += ["* FROM r", "* FROM v", "* FROM sqlite_sequence", "* FROM pragma_user_version"]
    expected = [rows(table, f"SELECT {select}") for select in selects]
    table.execute("DROP VIEW v")
    for name in '"a b"', "large", "f", "e", "r", "t":
        table.execute(f"DROP TABLE {name}")
    with closing(sqlite3.connect(":memory:")) as plain:
        for connection in plain, connect():
            connection.executescript(script)
            assert [rows(connection, f"SELECT {select}") for select in selects] == expected


def test_vacuum_frees_the_space_of_deleted_rows(table, tmp_path):
    table.execute("INSERT INTO t VALUES (3, printf('%.*c', 900000, 's'))")
    table.execute("DELETE FROM t WHERE k = 3")
    table.execute("VACUUM")
    assert rows(table, "PRAGMA freelist_count") == [(0,)] and len(rows(table)) == 2
    table.execute("BEGIN")
    with pytest.raises(dbapi.OperationalError, match="cannot VACUUM"):
        table.execute("VACUUM")


async def test_tasks_take_turns_and_a_cancelled_one_leaves_the_queue(replica):
    async def add_one(level):
        connection = await dbapi.connect_async(replica.database, isolation_level=level)
        if level is None:
            await connection.execute("UPDATE t SET v = v + 1")
            return
        async with connection:
            async for (value,) in await connection.execute("SELECT v FROM t"):
                await connection.execute("UPDATE t SET v = ?", [value + 1])

    holder, cancelled = (dbapi.connect_async(replica.database, lease_s=3600) for _ in "ab")
    await holder.executescript("CREATE TABLE t (v); INSERT INTO t VALUES (0)")
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(cancelled.execute("DELETE FROM t"), 0.1)
    await cancelled.close()
    await asyncio.gather(*map(add_one, ["IMMEDIATE", None] * 10), holder.commit())
    assert await (await holder.execute("SELECT v FROM t")).fetchall() == [(20,)]


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("postgres://host:1", "must begin with raftyard://"),
        ("raftyard://host", "not host:port"),
        ("raftyard://", "at least one endpoint"),
        ("raftyard://me:word@host:1", "no user or password"),
        ("raftyard://host:1?timout=3", "'timout'; the options are"),
        ("raftyard://host:1?lease_s=0", "lease_s"),
        ("raftyard://host:1?isolation_level=dirty", "isolation_level must be"),
        ("raftyard://host:1?secret_file=/missing/secret", "/missing/secret"),
    ],
)
def test_a_wrong_url_is_explained(url, reason):
    with pytest.raises(dbapi.InterfaceError, match=reason):
        dbapi.connect(url)


def test_errors_name_a_wrong_machine_and_the_remedy_for_a_pragma(replica, connect):
    for name in "Missing", "Counter":
        with pytest.raises(dbapi.OperationalError, match=f"a machine named '{name}'"):
            dbapi.connect(replica, name=name).execute("SELECT 1")
    with pytest.raises(dbapi.NotSupportedError, match="check its spelling"):
        connect().execute("PRAGMA jurnal_mode = WAL")


def test_an_empty_statement_does_not_repeat_the_last_error(connect, table):
    connection = connect(isolation_level="IMMEDIATE")
    for _ in range(2):
        with pytest.raises(dbapi.IntegrityError):
            connection.execute("INSERT INTO t VALUES (1, 0)")
        assert rows(connection, "-- nothing") == []


def test_a_script_may_begin_with_a_byte_order_mark(connect):
    connection = connect(isolation_level=None)
    connection.executescript(
        "\ufeffPRAGMA foreign_keys=OFF;\r\n\ufeffBEGIN;\r\nCREATE TABLE b (a);"
    )
    assert connection.in_transaction
    assert connection.execute("PRAGMA foreign_keys").fetchall() == [(0,)]


def test_vacuum_into_names_the_remedy(connect, tmp_path):
    with pytest.raises(dbapi.NotSupportedError, match="export a backup"):
        connect(isolation_level=None).execute("VACUUM INTO ?", [str(tmp_path / "copy")])


def test_options_that_only_sqlite3_needs_are_accepted(connect):
    connection = connect(check_same_thread=False, cached_statements=0)
    assert connection.execute("SELECT 1").fetchall() == [(1,)]
