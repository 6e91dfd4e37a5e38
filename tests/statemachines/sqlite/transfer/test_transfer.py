"""Import and export, without a group."""

import gzip
import math
import random
import shutil
import sqlite3
import struct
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


@pytest.mark.parametrize("name", ["x.dump", "shop.sql.gz", "shop.Sql.GZ", "shop.db.gz"])
def test_a_file_may_have_any_name_and_may_be_compressed(tmp_path, name):
    script = "BEGIN; CREATE TABLE t (a); SAVEPOINT s; ROLLBACK TO s; INSERT INTO t VALUES (1); END;"
    data = create(tmp_path / "plain", script).read_bytes() if ".db" in name else script.encode()
    (source := tmp_path / name).write_bytes(data if name == "x.dump" else gzip.compress(data))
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


@pytest.mark.parametrize("mark", ["", "\ufeff"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_dump_may_have_a_byte_order_mark_and_any_line_ending(mark, end, tmp_path):
    text = "é\r\n\ufeff\u010a --\r;\n"
    script = f"{mark}CREATE TABLE t (a); -- it's empty{end}INSERT INTO t{end}VALUES ('{text}');"
    (tmp_path / "in.sql").write_bytes(script.encode())
    import_database(tmp_path / "in.sql", tmp_path / "backup")
    export_database(tmp_path / "backup", tmp_path / "out")
    assert read(tmp_path / "out", "SELECT a FROM t") == [(text,)]


@pytest.mark.parametrize(
    ("text", "encoding", "reason"),
    [
        ("é", "latin-1", "line 2 is not valid UTF-8"),
        ("é", "utf-16", "line 1 is not valid UTF-8"),
        ("e", "utf-16-le", "line 1 contains a null character"),
        ("\0", "utf-8", "line 2 contains a null character"),
    ],
)
def test_a_dump_that_is_not_utf_8_text_is_refused_with_its_line(tmp_path, text, encoding, reason):
    (tmp_path / "in.sql").write_bytes(f"SELECT 1;\nSELECT '{text}';\n".encode(encoding))
    with pytest.raises(StorageError, match=f"in.sql.*{reason}: save the SQL as UTF-8"):
        import_database(tmp_path / "in.sql", tmp_path / "backup")


def test_a_file_that_cannot_be_opened_is_refused_with_the_cause(tmp_path):
    for source, cause in (tmp_path / "missing.sql", "No such file"), (tmp_path, "Is a directory"):
        with pytest.raises(StorageError, match=f"cannot import.*{cause}"):
            import_database(source, tmp_path / "backup")


def reloaded(source):
    """Return a new database with the dump of a connection."""
    target = sqlite3.connect(":memory:")
    target.executescript("\n".join(dump(lambda sql: source.execute(sql).fetchall())))
    return closing(target)


def test_a_dump_keeps_every_bit_of_a_float():
    generator = random.Random(1)
    values = [0.0, -0.0, 19.99, 5e-324, sys.float_info.max, -sys.float_info.min, 2.0**63, math.inf]
    values += struct.unpack("3000d", generator.randbytes(24_000))
    values += [round(generator.uniform(-1e4, 1e4), digits % 18) for digits in range(3000)]
    values = [value for value in values if not math.isnan(value)]
    with closing(sqlite3.connect(":memory:")) as source:
        source.execute("CREATE TABLE t (a)")
        source.executemany("INSERT INTO t VALUES (?)", zip(values))
        with reloaded(source) as target:
            assert [a.hex() for (a,) in target.execute("SELECT a FROM t")] == [
                value.hex() for value in values
            ]


@pytest.mark.parametrize(
    ("script", "select"),
    [
        (
            "CREATE VIRTUAL TABLE f USING fts5 (a, content = t); "
            "INSERT INTO f (rowid, a) SELECT rowid, a FROM t WHERE b != 'draft'",
            "SELECT rowid, a FROM f('owl')",
        ),
        (
            "CREATE VIRTUAL TABLE f USING fts4 (a, content=t); "
            "INSERT INTO f (docid, a) VALUES (7, 'owl')",
            "SELECT a FROM f WHERE f MATCH 'owl'",
        ),
        (
            "CREATE VIRTUAL TABLE f USING fts5 (a, content = ''); INSERT INTO f VALUES ('owl')",
            "SELECT rowid FROM f('owl')",
        ),
        (
            "CREATE VIRTUAL TABLE f USING fts5 (a, b); INSERT INTO f SELECT * FROM t; "
            "INSERT INTO f (f, rank) VALUES ('rank', 'bm25(0, 9)'); COMMIT; VACUUM; BEGIN",
            "SELECT rowid, rank FROM f('owl') ORDER BY rank",
        ),
        (
            "CREATE VIRTUAL TABLE f USING fts4 (a, languageid=l); "
            "INSERT INTO f (a, l) VALUES ('owl', 3)",
            "SELECT a FROM f WHERE f MATCH 'owl' AND l = 3",
        ),
        (
            "CREATE VIRTUAL TABLE f USING fts3 (a); INSERT INTO f VALUES ('owl'); "
            "INSERT INTO f (f) VALUES ('automerge=2')",
            "SELECT a FROM f WHERE f MATCH 'owl'",
        ),
        ("", "SELECT rowid, hex(a) FROM t ORDER BY a"),
    ],
)
@pytest.mark.parametrize("encoding", ["UTF-8", "UTF-16le"])
def test_a_dump_keeps_the_answers(script, select, encoding):
    with closing(sqlite3.connect(":memory:")) as source:
        source.executescript(
            f"""PRAGMA encoding = '{encoding}'; BEGIN; CREATE TABLE t (a TEXT PRIMARY KEY, b);
                INSERT INTO t (rowid, a, b) VALUES (-2, 'owl', 'draft'), (0, 'ā', 'owl');
                INSERT INTO t (rowid, a, b) VALUES (1, 'an owl', ''), (7, 'the owl', 'owl');
                {script}; COMMIT"""
        )
        with reloaded(source) as target:
            assert target.execute(select).fetchall() == source.execute(select).fetchall() != []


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
