"""Transactions, replicated functions, refused statements and limits."""

import contextlib
import sqlite3
from datetime import UTC, datetime

import pytest

from consensus import command, context, query
from statemachines.sqlite import Database, SqliteMachine

ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) "


class Limited(Database):
    query_timeout_s = 0.05
    result_bytes_max = 10_000
    statement_steps_max = 400_000

    @command
    def ignoring_errors(self, statements):
        for sql in statements:
            with contextlib.suppress(sqlite3.Error):
                self.db.execute(sql)


class Notes(SqliteMachine):
    migrations = (
        """CREATE TABLE notes (text UNIQUE, at DEFAULT CURRENT_TIMESTAMP); -- a ; in a comment
           CREATE TABLE log (text);
           CREATE TRIGGER t AFTER INSERT ON notes BEGIN INSERT INTO log VALUES (';'); END""",
    )

    @command
    def add(self, text):
        self.db.execute("INSERT INTO notes (text) VALUES (?)", [text])
        if text == "attribute":
            self.last = text
        with contextlib.suppress(KeyError), self.db:
            self.db.execute("DELETE FROM notes")
            raise KeyError
        return self.position()

    @query
    def position(self):
        self.db.row_factory = sqlite3.Row
        return [dict(row) for row in self.db.execute("SELECT *, date() AS today FROM notes")]


def test_a_machine_works_in_a_unit_test():
    notes = Notes()
    with context.testing(datetime(2031, 2, 3, tzinfo=UTC)):
        expected = [{"text": "a", "at": "2031-02-03 00:00:00", "today": "2031-02-03"}]
        assert notes.add("a") == expected
        with pytest.raises(sqlite3.IntegrityError):
            notes.add("a")
        with pytest.raises(TypeError, match="only the database is stored"):
            notes.add("attribute")
        assert notes.position() == expected
    with pytest.raises(AttributeError, match="only in methods"):
        notes.db.execute("DELETE FROM notes")


def test_time_and_random_numbers_are_equal_in_defaults_and_triggers(drive):
    statements = [
        "CREATE TABLE t (a DEFAULT CURRENT_TIMESTAMP, b DEFAULT (strftime('%f')), c, d "
        "DEFAULT (random()), e)",
        "CREATE TRIGGER r AFTER INSERT ON t BEGIN UPDATE t SET c = date('N' || 'ow', '+1 "
        "day'), e = randomblob('9'); END",
        *["INSERT INTO t DEFAULT VALUES"] * 2,
        "SELECT *, last_insert_rowid(), changes() FROM t",
    ]
    rows, other = drive().execute(*statements), drive()
    for sql in statements:
        other.restart()
        found = other.execute(sql)
    assert found == rows
    assert rows[0][:3] == ("2030-01-02 03:04:05", "05.678", "2030-01-03")
    assert rows[0][3] != rows[1][3] and len(rows[0][4]) == 9


def test_statements_that_leave_the_database_or_the_transaction_are_refused(drive, tmp_path):
    driver = drive()
    driver.execute("CREATE TABLE t (a DEFAULT (sqlite_version()))")
    before = driver.machine.state_hash()
    for sql in [
        *("COMMIT", "END", "ROLLBACK", "BEGIN", "RELEASE _raftyard_command"),
        *(f"ATTACH '{tmp_path}/other' AS other", f"VACUUM INTO '{tmp_path}/other'"),
        *("PRAGMA writable_schema = 1", "PRAGMA query_only = 0", "PRAGMA foreign_keys = 0"),
        *("PRAGMA schema_version = 1", "SELECT load_extension('missing')"),
        *("CREATE TEMP TABLE x (a)", "CREATE TABLE temp.x (a)", "CREATE VIEW temp.x AS SELECT 1"),
        "CREATE TRIGGER temp.x AFTER INSERT ON t BEGIN SELECT 1; END",
        "CREATE TRIGGER x AFTER INSERT ON _raftyard_batches BEGIN SELECT 1; END",
        *("DELETE FROM _RAFTYARD_batches", "ALTER TABLE _raftyard_batches RENAME TO x"),
        *("DROP TABLE _raftyard_migrations", "INSERT INTO t DEFAULT VALUES"),
    ]:
        for run in driver.execute, driver.machine.query:
            with pytest.raises(sqlite3.Error, match=r"not allowed|reserved|cannot|differs"):
                run(sql)
    for sql in "SELECT datetime('now', 'localtime')", "SELECT total_changes()", "PRAGMA page_count":
        assert driver.machine.query(sql)
        with pytest.raises(sqlite3.NotSupportedError):
            driver.execute(sql)
    assert driver.machine.state_hash() == before and not (tmp_path / "other").exists()


@pytest.mark.parametrize(
    "failing",
    [
        "INSERT OR ROLLBACK INTO t VALUES (1, NULL)",
        "INSERT INTO t VALUES (7, 3)",  # a later command of the batch inserts the parent
        ENDLESS + "INSERT INTO t SELECT i, NULL FROM n WHERE i < 0",
    ],
)
def test_a_rollback_of_the_transaction_affects_only_its_command(drive, failing):
    driver = drive(Limited)
    statements = ["PRAGMA defer_foreign_keys = 1", "INSERT INTO t (a) VALUES (2)", failing]
    outcomes = driver.apply(
        [
            ("execute", {"sql": "CREATE TABLE t (a PRIMARY KEY, b REFERENCES t)"}),
            ("execute", {"sql": "INSERT INTO t (a) VALUES (1)"}),
            ("ignoring_errors", {"statements": [*statements, "INSERT INTO t (a) VALUES (4)"]}),
            ("execute", {"sql": "INSERT INTO t (a) VALUES (3)"}),
        ]
    )
    assert [isinstance(each, sqlite3.Error) for each in outcomes] == [False, False, True, False]
    driver.restart()
    assert driver.machine.position().index == 4
    assert driver.execute("SELECT a FROM t") == [(1,), (3,)]


def test_the_clock_cannot_damage_an_index(drive):
    driver = drive()
    driver.execute(
        "CREATE TABLE date (a DEFAULT (date('now')), b, c AS (date(b)))",
        "CREATE INDEX i ON date (date(lower(a)))",
        "INSERT INTO date DEFAULT VALUES",
    )
    for sql in (
        "UPDATE date SET a = 'NOW'",
        "UPDATE date SET b = 'now'",
        "CREATE INDEX j ON date (a) WHERE a > date()",
    ):
        with pytest.raises(sqlite3.IntegrityError, match="non-deterministic"):
            driver.execute(sql)
    driver.execute(
        "ALTER TABLE date DROP COLUMN c", "ALTER TABLE date RENAME TO t", "UPDATE t SET b = 'now'"
    )
    assert driver.machine.query("PRAGMA integrity_check") == [("ok",)]


@pytest.mark.parametrize(
    "schema",
    [
        ["CREATE TABLE t (a)", 'CREATE INDEX i ON t (a || "State")'],
        ["CREATE TABLE t (a)", 'CREATE INDEX i ON t (a) WHERE "state" IS NULL'],
        ['CREATE TABLE t (a, b AS (a || "state") UNIQUE)'],
    ],
)
def test_a_new_column_cannot_damage_an_index_that_had_its_name_as_text(drive, schema):
    driver = drive()
    driver.execute(*schema, "INSERT INTO t VALUES (1), (2)", "ALTER TABLE t ADD state")
    assert driver.machine.query("PRAGMA integrity_check") == [("ok",)]
    assert driver.execute("DELETE FROM t WHERE a = 1", "SELECT a FROM t") == [(2,)]


def test_an_unfinished_statement_stops_no_member(drive):
    class Careless(Database):
        @command
        def wrong_factory(self):
            self.db.row_factory = lambda _, row: row[5]
            with self.db:
                self.db.execute("INSERT INTO t VALUES (1), (2), (3) RETURNING a")

        @command
        def explain(self):
            with self.db:
                cursor = self.db.execute("EXPLAIN INSERT INTO t VALUES (1)")
            return cursor.fetchone()[0]

    driver = drive(Careless)
    driver.execute("CREATE TABLE t (a)")
    failure, address = driver.apply([("wrong_factory", {}), ("explain", {})])
    assert isinstance(failure, IndexError) and address == 0
    assert driver.execute("SELECT a FROM t") == []


@pytest.mark.parametrize("limit", [{"query_threads": 0}, {"query_timeout_s": None}])
def test_limits_must_be_positive(limit):
    with pytest.raises(ValueError, match=f"Wrong.{next(iter(limit))} must be a positive number"):
        type("Wrong", (Database,), limit)


def test_rowids_never_become_random_or_run_out(drive):
    driver = drive()
    driver.execute(
        "CREATE TABLE t (a INTEGER PRIMARY KEY AUTOINCREMENT)", "INSERT INTO t VALUES (1)"
    )
    for sql in (
        "INSERT INTO t VALUES ({})",
        "UPDATE t SET a = {}",
        "UPDATE sqlite_sequence SET seq = {}",
    ):
        with pytest.raises(sqlite3.IntegrityError, match="rowid"):
            driver.execute(sql.format(2**63 - 1))
    assert driver.execute("INSERT INTO t VALUES (NULL) RETURNING a") == [(2,)]


def test_queries_have_limits(drive):
    driver = drive(Limited)
    with pytest.raises(sqlite3.OperationalError, match="query_timeout_s"):
        driver.machine.query(ENDLESS + "SELECT count(*) FROM n")
    for run in driver.execute, drive().machine.query:
        with pytest.raises(sqlite3.DataError, match="result_bytes_max"):
            run(ENDLESS + "SELECT zeroblob(100000) FROM n")
    assert driver.machine.query("SELECT :a AS b", {"a": b"x"}, named=True) == [{"b": b"x"}]


def test_a_batch_is_atomic_and_parameters_are_checked():
    database = Database()
    database.execute("CREATE TABLE t (a UNIQUE)")
    assert database.executemany("INSERT INTO t VALUES (?)", [[1], ["'; --"]])["rowcount"] == 2
    with pytest.raises(sqlite3.IntegrityError):
        database.batch(["INSERT INTO t VALUES (2)", ("INSERT INTO t VALUES (?)", [1])])
    for parameters in ["a", "b"], {("a",), ("b",)}:
        with pytest.raises(TypeError, match="must be a list"):
            database.executemany("INSERT INTO t VALUES (?)", parameters)
    assert database.query("SELECT a FROM t") == [(1,), ("'; --",)]


def test_virtual_tables_do_not_depend_on_batches(drive):
    statements = [
        "CREATE VIRTUAL TABLE f USING fts5 (text)",
        "CREATE VIRTUAL TABLE r USING rtree (id, low, high)",
        *(f"INSERT INTO f VALUES ('word{number}')" for number in range(40)),
        *(f"INSERT INTO r VALUES ({number}, 1, 2)" for number in range(5)),
        "ANALYZE",
    ]
    one, other = drive(), drive()
    one.execute(*statements)
    for sql in statements:
        other.execute(sql)
    assert one.machine.state_hash() == other.machine.state_hash()
    assert one.machine.query("SELECT f.rowid, low FROM f('word3'), r WHERE id = 1") == [(4, 1)]


@pytest.mark.parametrize("mistake", ["DROP TABLE f_data", "DELETE FROM f_data", "DROP TABLE f_idx"])
def test_wrong_use_of_a_full_text_index_stops_no_member(drive, mistake):
    driver, insert = drive(), "INSERT INTO f VALUES ('word')"
    calls = [
        ["CREATE VIRTUAL TABLE f USING fts5 (text)"],
        [insert, mistake, insert],
        [insert],
        ["SELECT 1"],
    ]
    *_, last = driver.apply([("batch", {"statements": statements}) for statements in calls])
    assert last[0]["rows"] == [(1,)]


@pytest.mark.parametrize("change", ["DROP INDEX i", "CREATE INDEX j ON few (b)", "DROP TABLE gone"])
def test_query_plans_do_not_depend_on_restarts(drive, change):
    driver, plan = drive(), "EXPLAIN QUERY PLAN SELECT * FROM many, few"
    driver.execute(
        *("CREATE TABLE few (a, b)", "CREATE INDEX i ON few (a)", "CREATE TABLE many (a)"),
        *("CREATE TABLE gone (a)", "INSERT INTO few VALUES (1, 1), (2, 2)"),
        ENDLESS + "INSERT INTO many SELECT i FROM n LIMIT 50",
        "ANALYZE",
    )
    driver.machine.query(plan)
    before = driver.execute(change, plan)
    assert driver.machine.query(plan) == before
    driver.restart()
    assert driver.execute(plan) == before


def test_queries_see_the_current_schema_and_statistics(drive):
    driver, plan = drive(), "EXPLAIN QUERY PLAN SELECT * FROM t WHERE a = 1 AND b = 1"
    driver.execute("CREATE TABLE t (a, b)", ENDLESS + "INSERT INTO t SELECT i, 1 FROM n LIMIT 99")
    assert driver.machine.query("PRAGMA index_list(t)") == []
    driver.execute("CREATE INDEX by_a ON t (a)", "CREATE INDEX by_b ON t (b)", "ANALYZE")
    assert len(driver.machine.query("PRAGMA index_list(t)")) == 2
    assert "by_a" in driver.machine.query(plan)[0][3]
    driver.execute("UPDATE t SET a = b, b = a", "ANALYZE")
    assert "by_b" in driver.machine.query(plan)[0][3]


@pytest.mark.parametrize("name", ["New", '"a""b"', "[a b]", "`a``b`", "'a'", "Ä", 'main."(,"'])
def test_guards_follow_a_table_whatever_its_name(drive, name):
    driver, bare = drive(), name.removeprefix("main.")
    driver.execute(f"CREATE TABLE {name} (a)", f"CREATE INDEX i ON {bare} (date(a))")
    for values in f"({2**63 - 1}, 1)", "(1, 'now')":
        with pytest.raises(sqlite3.IntegrityError):
            driver.execute(f"INSERT INTO {name} (rowid, a) VALUES {values}")
    driver.execute("DROP INDEX I", f"INSERT INTO {name} VALUES ('now')")
    driver.execute(f"ALTER TABLE {name} RENAME TO t")
    with pytest.raises(sqlite3.IntegrityError, match="rowid"):
        driver.execute(f"UPDATE t SET rowid = {2**63 - 1}")


def test_results_for_json_have_column_names_and_blobs():
    database, blob = Database(), {"base64": "AP8="}
    database.execute("CREATE TABLE t (a)")
    inserted = database.execute_json("INSERT INTO t VALUES (?) RETURNING a AS b", [blob])
    assert inserted == {"columns": ["b"], "rows": [[blob]], "rowcount": 1, "lastrowid": 1}
    assert database.query("SELECT a FROM t") == [(b"\0\xff",)]
    assert database.query_json("SELECT * FROM t WHERE a != :a", {"a": blob})["columns"] == ["a"]
    for wrong in {"base64": "?"}, {"hex": "00"}, {**blob, "more": 1}, {"base64": 1}:
        with pytest.raises(ValueError, match="base64"):
            database.query_json("SELECT ?", [wrong])
