"""Each class of pragmas, in commands, in queries and through the driver."""

import asyncio
import builtins
import errno
import sqlite3
from contextlib import closing

import pytest

from consensus import Replica
from consensus.errors import StorageError
from consensus.runtime.system.shortage import is_shortage
from statemachines.sqlite import Database, dbapi, pragmas
from statemachines.sqlite.store import rules

SCHEMA = """
CREATE TABLE t (a CHECK (a != 'bad'));
CREATE TABLE n (i);
CREATE TRIGGER up AFTER INSERT ON n WHEN new.i < 3 BEGIN INSERT INTO n VALUES (new.i + 1); END;
CREATE VIEW small AS SELECT a FROM t WHERE a LIKE 'a%';
INSERT INTO t VALUES ('ann'), ('Abe');
"""
USES = {
    "recursive_triggers": ["INSERT INTO n VALUES (0)", "SELECT * FROM n"],
    "ignore_check_constraints": ["INSERT INTO t VALUES ('bad')", "SELECT * FROM t"],
    "reverse_unordered_selects": ["INSERT INTO n SELECT a FROM t", "SELECT * FROM t"],
    "case_sensitive_like": ["INSERT INTO n SELECT * FROM small", "SELECT 'a' LIKE 'A'"],
    "legacy_alter_table": ["ALTER TABLE t RENAME TO u", "SELECT * FROM small"],
    "automatic_index": ["EXPLAIN QUERY PLAN SELECT * FROM t, n WHERE a = i"],
}


class Extended(Database):
    @classmethod
    def define_functions(cls, functions):
        functions.create_function("fold", 1, str.casefold, deterministic=True)
        functions.create_collation("backwards", lambda a, b: (a < b) - (a > b))


@pytest.fixture
def replica(tmp_path):
    replica = Replica("127.0.0.1:1", engine="local")
    replica.database = replica.replicate(Extended())
    with replica:
        yield replica


def outcome(connection, sql):
    try:
        return connection.execute(sql).fetchall()
    except sqlite3.Error as error:
        return type(error), str(error)


def test_each_pragma_of_sqlite_has_one_class():
    classes = [
        *(pragmas.SCHEMA_REPORTS, pragmas.MEMBER_REPORTS, pragmas.MAINTENANCE, pragmas.TUNING),
        *(pragmas.SETTINGS, pragmas.DRIVER_SETTINGS, pragmas.STORED, pragmas.FIXED),
    ]
    with closing(sqlite3.connect(":memory:")) as plain:
        names = [name for (name,) in plain.execute("PRAGMA pragma_list")]
    assert names and [name for name in names if sum(name in each for each in classes) != 1] == []


@pytest.mark.parametrize("level", [None, "DEFERRED", "IMMEDIATE"])
def test_each_pragma_can_be_read_with_the_columns_of_sqlite(replica, tmp_path, level):
    connection = dbapi.connect(replica, isolation_level=level)
    with closing(sqlite3.connect(tmp_path / "plain")) as plain:
        for (name,) in plain.execute("PRAGMA pragma_list").fetchall():
            expected = plain.execute(f"PRAGMA {name}").description
            found = connection.execute(f"PRAGMA {name}").description
            assert found == expected or name in pragmas.MAINTENANCE, name
    connection.close()


def test_tuning_is_accepted_everywhere_and_changes_nothing(replica):
    connection, database = dbapi.connect(replica), replica.database
    for name in sorted(pragmas.TUNING - {"encoding", "max_page_count"}):
        before = database.query(f"PRAGMA {name}")
        for value in "= 1", "(-7)", "= ''":
            for run in connection.execute, database.execute, database.query:
                run(f"PRAGMA main.{name} {value}")
        assert database.query(f"PRAGMA {name}") == before
    assert outcome(connection, "PRAGMA journal_mode = OFF") == [("wal",)]
    assert not connection.in_transaction


@pytest.mark.slow_variants
@pytest.mark.parametrize("level", [None, "DEFERRED", "IMMEDIATE"])
@pytest.mark.parametrize("name", pragmas.SETTINGS)
def test_a_setting_applies_to_its_connection_as_in_sqlite(replica, tmp_path, name, level):
    change = f"PRAGMA {name} = {not pragmas.SETTINGS[name]}"
    statements = [change, f"PRAGMA {name}", *USES[name]]
    others = [*USES[name][::-1], "SELECT * FROM n", "CREATE INDEX i ON n (i) WHERE i LIKE 'a'"]
    found = []
    for connect, target in (dbapi.connect, replica), (sqlite3.connect, tmp_path / "plain"):
        with (
            closing(connect(target, isolation_level=level)) as first,
            closing(connect(target, isolation_level=None)) as second,
        ):
            second.executescript(SCHEMA)
            results = [outcome(first, sql) for sql in statements]
            first.commit()
            found.append(results + [outcome(second, sql) for sql in others])
    assert found[0] == found[1]


def test_case_sensitive_like_cannot_make_an_index_wrong(replica):
    connection = dbapi.connect(replica, isolation_level=None)
    connection.executescript(f"{SCHEMA} CREATE INDEX i ON t (a) WHERE a LIKE 'a%'")
    connection.execute("PRAGMA case_sensitive_like = ON")
    with pytest.raises(dbapi.NotSupportedError, match="the index i stores"):
        connection.execute("INSERT INTO t VALUES ('Al')")


def test_query_only_refuses_the_writes_of_its_connection(replica):
    connection = dbapi.connect(replica, isolation_level=None)
    connection.execute("PRAGMA query_only = ON")
    with pytest.raises(dbapi.OperationalError, match="readonly"):
        connection.execute("CREATE TABLE t (a)")
    connection.executescript("PRAGMA query_only = OFF; CREATE TABLE t (a)")


def test_only_the_present_value_of_a_dangerous_pragma_is_accepted(replica):
    for run in dbapi.connect(replica).execute, replica.database.execute, replica.database.query:
        run("PRAGMA writable_schema = OFF")
        for sql in "writable_schema = ON", "schema_version = 7", "jurnal_mode":
            with pytest.raises(sqlite3.NotSupportedError, match="not allowed"):
                run(f"PRAGMA {sql}")


def test_a_command_cannot_reuse_a_report_that_a_transaction_has_compiled(replica):
    with dbapi.connect(replica, isolation_level="IMMEDIATE") as connection:
        connection.execute("PRAGMA schema_version")
    with pytest.raises(sqlite3.NotSupportedError, match="differs between members"):
        replica.database.execute("PRAGMA schema_version")


def test_commands_keep_their_errors_until_the_activation(drive, monkeypatch):
    monkeypatch.setattr(rules.context, "release", lambda: (0, 3))
    statements = ["PRAGMA cache_size = 1", "PRAGMA recursive_triggers=1;CREATE TABLE t (a)"]
    assert [error.message for error in drive().batch(*statements)] == [
        f"this use of PRAGMA {name} is not allowed in a command: the members configure their "
        "files themselves, so remove the statement"
        for name in ("cache_size", "recursive_triggers")
    ]


def test_a_connection_can_create_what_the_members_define(replica):
    connection = dbapi.connect(replica)
    connection.create_function("FOLD", 1, str.upper, deterministic=True)
    connection.create_collation("Backwards", lambda a, b: 0)
    assert not connection.in_transaction
    assert outcome(connection, "SELECT fold('Ab'), 'a' > 'b' COLLATE backwards") == [("ab", 1)]
    for name in "missing", "lower", "nocase":
        with pytest.raises(dbapi.NotSupportedError, match="define_functions"):
            connection.create_function(name, 1, str)
        with pytest.raises(dbapi.NotSupportedError, match="define_functions"):
            connection.create_collation(name, max)
    asyncio.run(dbapi.connect_async(replica).create_function("fold", 1, str))


def test_tuning_that_would_change_results_is_rejected(replica):
    for run in dbapi.connect(replica).execute, replica.database.execute, replica.database.query:
        for sql in "encoding = 'utf8'", 'encoding = "UTF-8"', "max_page_count = 4294967294":
            run(f"PRAGMA {sql}")
        for sql in "encoding = 'UTF-16'", "max_page_count = 1000":
            with pytest.raises(sqlite3.NotSupportedError, match="Remove the statement"):
                run(f"PRAGMA {sql}")


@pytest.mark.parametrize("is_on", [True, False])
@pytest.mark.parametrize(
    ("mode", "first"),
    [("serializable", "SELECT 1"), ("serializable", "PRAGMA user_version"), ("sqlite3", "BEGIN")],
)
def test_foreign_keys_cannot_change_silently_within_a_transaction(replica, mode, first, is_on):
    options = {} if is_on else {"foreign_keys": False}
    with closing(dbapi.connect(replica, transactions=mode, **options)) as connection:
        connection.execute(first)
        connection.execute(f"PRAGMA foreign_keys = {is_on}")
        for form in "foreign_keys = {}", 'temp."foreign_keys"(+{:d})':
            with pytest.raises(dbapi.OperationalError, match="commit or roll back first"):
                connection.execute(f"PRAGMA {form.format(not is_on)}")
        connection.commit()
        assert outcome(connection, "PRAGMA foreign_keys") == [(is_on,)]
        connection.execute(f"PRAGMA {form.format(not is_on)}")
        assert outcome(connection, "PRAGMA foreign_keys") == [(not is_on,)]


def test_a_deferral_of_foreign_keys_needs_a_transaction(replica):
    with closing(dbapi.connect(replica, transactions="sqlite3")) as connection:
        connection.executescript("CREATE TABLE t (id PRIMARY KEY, parent REFERENCES t)")
        connection.execute("PRAGMA defer_foreign_keys = OFF")
        script = "PRAGMA defer_foreign_keys = ON; INSERT INTO t VALUES (1, 2); REPLACE INTO t (id)"
        with pytest.raises(dbapi.OperationalError, match="after BEGIN"):
            connection.executescript(script)
        connection.executescript(f"BEGIN; {script} VALUES (2); COMMIT")


def test_an_old_log_stops_instead_of_diverging_if_its_rules_cannot_be_loaded(drive, monkeypatch):
    def without_legacy(name, globals=None, locals=None, fromlist=(), level=0):
        if "legacy" in (fromlist or ()):
            raise OSError(errno.EMFILE, "Too many open files")
        return original(name, globals, locals, fromlist, level)

    original, driver = builtins.__import__, drive()
    monkeypatch.setattr(rules.context, "release", lambda: (0, 3))
    monkeypatch.setattr(builtins, "__import__", without_legacy)
    with pytest.raises(StorageError, match="no free file descriptors") as caught:
        driver.batch("PRAGMA user_version = 1")
    assert is_shortage(caught.value)  # so a member runs the batch again


def test_the_name_of_another_database_is_not_ignored_for_a_proxy(replica):
    dbapi.connect(replica.database, name="Extended").close()
    with pytest.raises(dbapi.InterfaceError, match="the proxy is for Extended, not Archive"):
        dbapi.connect(replica.database, name="Archive")
