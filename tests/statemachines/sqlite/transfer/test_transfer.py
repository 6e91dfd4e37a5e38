"""Import and export, without a group."""

import gzip
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from consensus.errors import StorageError
from statemachines.sqlite import Database, export_database, import_database
from statemachines.sqlite.transfer.dumps import dump


class Folding(Database):
    @classmethod
    def define_functions(cls, functions):
        functions.create_function("fold", 1, str.casefold, deterministic=True)


def create(path, script):
    with closing(sqlite3.connect(path)) as connection:
        connection.create_function("fold", 1, str.casefold, deterministic=True)
        connection.create_collation("mine", lambda a, b: 0)
        connection.executescript(f"PRAGMA secure_delete = OFF; {script}")
    return path


def read(path, sql):
    with closing(sqlite3.connect(path)) as connection:
        return connection.execute(sql).fetchall()


def test_an_import_names_everything_that_would_fail(tmp_path):
    source = create(
        tmp_path / "source",
        """CREATE TABLE fine (id INTEGER PRIMARY KEY, plain, at DEFAULT (date('now')));
           CREATE VIEW good AS SELECT * FROM fine; CREATE VIRTUAL TABLE f USING fts5 (text);
           CREATE TABLE a (x DEFAULT (slug())); CREATE TABLE b (x COLLATE mine);
           CREATE TABLE c (x DEFAULT (datetime('now', 'localtime')));
           CREATE TABLE d (x); CREATE TRIGGER t AFTER UPDATE ON d BEGIN SELECT notify(); END;
           CREATE TABLE e (x REFERENCES gone); CREATE VIEW v AS SELECT fold('A');
           CREATE TABLE g (x DEFAULT (sqlite_version())); CREATE TABLE _raftyard_mine (x)""",
    )
    with pytest.warns(UserWarning, match="was imported") as caught:
        import_database(source, tmp_path / "backup")
    lines = str(caught[0].message).splitlines()[1:]
    causes = ["slug", "mine", "localtime", "notify", "gone", "fold", "sqlite_version", "reserved"]
    assert len(lines) == len(causes) and all(map(str.__contains__, lines, causes))
    create(source, "CREATE INDEX i ON fine (fold(plain))")
    with pytest.raises(StorageError, match=r"(?s)table fine: .*fold.*table a: .*slug"):
        import_database(source, tmp_path / "refused")


def test_an_unfinished_transaction_in_the_file_is_left_out(tmp_path):
    live = create(tmp_path / "live", "CREATE TABLE t (a); INSERT INTO t VALUES ('committed')")
    with closing(sqlite3.connect(live)) as connection:
        connection.execute("PRAGMA cache_size = 1")
        connection.executemany("INSERT INTO t VALUES (?)", [["x" * 4000]] * 100)
        for suffix in "", "-journal":
            shutil.copy(f"{live}{suffix}", tmp_path / f"crashed{suffix}")
    before = (tmp_path / "crashed").read_bytes()
    import_database(tmp_path / "crashed", tmp_path / "backup")
    export_database(tmp_path / "backup", tmp_path / "out")
    assert read(tmp_path / "out", "SELECT * FROM t") == [("committed",)]
    assert (tmp_path / "crashed").read_bytes() == before


@pytest.mark.parametrize("machine", [Folding, Database])
def test_an_export_has_the_rowids_but_no_deleted_rows(tmp_path, machine):
    source = create(
        tmp_path / "source",
        """CREATE TABLE t (a); CREATE TABLE u (a); CREATE INDEX i ON u (fold(a));
           INSERT INTO t VALUES (printf('%.*c', 500000, '#')), ('kept');
           PRAGMA secure_delete = FAST; DELETE FROM t WHERE rowid = 1""",
    )
    assert b"####" in source.read_bytes()
    import_database(source, tmp_path / "backup", Folding)
    export_database(tmp_path / "backup", out := tmp_path / "out", machine=machine)
    assert read(out, "SELECT rowid, a FROM t") == [(2, "kept")]
    assert b"####" not in out.read_bytes()
    assert machine is Database or out.stat().st_size < 100_000


@pytest.mark.slow
def test_dumps_are_imported_and_exported_on_the_command_line(tmp_path):
    def run(*arguments):
        command = [sys.executable, "-m", "statemachines.sqlite", *map(str, arguments)]
        return subprocess.run(command, capture_output=True, text=True, timeout=90).stderr

    first, second = tmp_path / "first.sql", tmp_path / "second.sql"
    first.write_text("CREATE TABLE t (a, b DEFAULT (f())); INSERT INTO t VALUES ('ä;\n', x'00')")
    assert run("import", first, tmp_path / "one").startswith("Warning: ")
    assert run("export", "--sql", tmp_path / "one", second) == ""
    assert read(create(tmp_path / "plain", second.read_text()), "SELECT * FROM t") == [
        ("ä;\n", b"\0")
    ]


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("BEGIN; CREATE TABLE t (a);\n", "incomplete"),
        ("CREATE TABLE t (a);\nINSERT INTO t VALUES ('cut", "incomplete"),
        ("CREATE TABLE t (a);\nINSERT INTO u VALUES (1);\n", "line 2: no such table"),
        ("BEGIN;\nCREATE TABLE t (a);\nROLLBACK; -- due to errors\n", "ROLLBACK in line 3"),
    ],
)
def test_a_wrong_dump_is_refused(tmp_path, script, reason):
    (source := tmp_path / "dump.sql").write_text(script)
    with pytest.raises(StorageError, match=reason):
        import_database(source, tmp_path / "backup")
    assert list(tmp_path.iterdir()) == [source]


@pytest.mark.parametrize(
    ("name", "script", "warning"),
    [
        ("dump.sql", "", "no tables"),
        ("dump.sql", "-- nothing\nBEGIN; COMMIT;", "no tables"),
        ("shop.db", "", "no tables"),
        ("dump.sql", "CREATE TABLE t (a);\nBEGIN; DROP TABLE t; ROLLBACK", "ROLLBACK in line 2"),
    ],
)
def test_an_import_that_may_lack_data_warns(tmp_path, name, script, warning):
    (source := tmp_path / name).write_text(script)
    with pytest.warns(UserWarning, match=warning):
        import_database(source, tmp_path / "backup")


@pytest.mark.parametrize("name", ["shop.SQL", "shop.sql.gz", "shop.Sql.GZ", "shop.db.gz"])
def test_a_name_may_have_capitals_and_a_file_may_be_compressed(tmp_path, name):
    script = "BEGIN; CREATE TABLE t (a); SAVEPOINT s; ROLLBACK TO s; INSERT INTO t VALUES (1); END;"
    data = create(tmp_path / "plain", script).read_bytes() if ".db" in name else script.encode()
    (source := tmp_path / name).write_bytes(data if name == "shop.SQL" else gzip.compress(data))
    import_database(source, tmp_path / "backup")
    export_database(tmp_path / "backup", tmp_path / "result")
    assert read(tmp_path / "result", "SELECT * FROM t") == [(1,)]


def test_a_damaged_compressed_dump_is_refused(tmp_path):
    data, source = gzip.compress(b"CREATE TABLE t (a);"), tmp_path / "dump.sql.gz"
    for damaged in data[:-4], data[:10] + b"\xff" * 20, b"CREATE TABLE t (a);":
        source.write_bytes(damaged)
        with pytest.raises(StorageError, match="cannot import"):
            import_database(source, tmp_path / "backup")
        assert list(tmp_path.iterdir()) == [source]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_dump_may_have_a_byte_order_mark(encoding, tmp_path):
    text = "é\r\n\ufeff\u010a\r;\n"
    script = f"\ufeffCREATE TABLE t (a);\r\nINSERT INTO t VALUES ('{text}');"
    (tmp_path / "in.sql").write_bytes(script.encode(encoding))
    import_database(tmp_path / "in.sql", tmp_path / "backup")
    export_database(tmp_path / "backup", tmp_path / "out")
    with closing(sqlite3.connect(tmp_path / "out")) as exported:
        assert exported.execute("SELECT a FROM t").fetchall() == [(text,)]


def test_a_dump_in_another_encoding_is_refused_with_its_line(tmp_path):
    (tmp_path / "in.sql").write_bytes("SELECT 1;\nSELECT 'é';\n".encode("latin-1"))
    with pytest.raises(StorageError, match="line 2 is not valid UTF-8: convert"):
        import_database(tmp_path / "in.sql", tmp_path / "backup")


@pytest.mark.parametrize("encoding", ["UTF-8", "UTF-16"])
def test_a_dump_keeps_control_characters_in_a_database_of_any_encoding(encoding):
    rows = [("é\r\n\0<13><0>'\r",), ("\0",), ("<\r>",)]
    with closing(sqlite3.connect(":memory:")) as source:
        source.execute("CREATE TABLE t (a)")
        source.executemany("INSERT INTO t VALUES (?)", rows)
        script = "\n".join(dump(lambda sql: source.execute(sql).fetchall()))
    assert "\r" not in script
    with closing(sqlite3.connect(":memory:")) as target:
        target.executescript(f"PRAGMA encoding = '{encoding}'; {script}")
        assert target.execute("SELECT a FROM t").fetchall() == rows
