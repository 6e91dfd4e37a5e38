"""``raftyard sql``."""

import contextlib
import csv
import io
import json
import math
import os
import pty
import select
import subprocess
import sys

import pytest
from click.testing import CliRunner

from statemachines import Database
from statemachines.sqlite.shell.command import sql
from statemachines.sqlite.shell.statements import is_complete, split
from tests.interop import free_ports
from tests.waiting import wait_until_sync

VALUES = "SELECT 1 AS a, NULL AS a, x'00ff' AS b, 9e999 AS c, '茶,\"' || char(10, 27) AS d"


@pytest.fixture
def shell(address):
    def run(*arguments, input=None, code=0):
        done = CliRunner().invoke(
            sql, ["--endpoints", address, *arguments], input, catch_exceptions=False
        )
        assert done.exit_code == code, done.output
        return done.output

    return run


def test_the_formats(shell):
    assert shell(VALUES).splitlines() == [
        "a | a    | b       | c   | d",
        "--+------+---------+-----+-----------",
        "1 | NULL | X'00FF' | inf | 茶,\"\\n\\x1b",
        "(1 row)",
    ]
    assert list(csv.reader(io.StringIO(shell("--format=csv", VALUES)))) == [
        ["a", "a", "b", "c", "d"],
        ["1", "", "X'00FF'", "inf", '茶,"\n\x1b'],
    ]
    assert json.loads(shell(".mode json", VALUES), parse_constant=pytest.fail) == [
        {"a": 1, "a:1": None, "b": "X'00FF'", "c": math.inf, "d": '茶,"\n\x1b'}
    ]
    assert shell("SELECT 1 AS a WHERE 0") == "a\n-\n(0 rows)\n"


def test_statements_end_only_at_their_own_semicolon():
    trigger = "CREATE TRIGGER t AFTER INSERT ON a BEGIN\nSELECT 1; END;"
    script = f"-- a;\n.tables\nSELECT ';\n.quit'; ; /* ;\n*/ {trigger} -- b\nSELECT 2"
    found = list(split(script.splitlines(keepends=True)))
    assert [each.text for each in found] == [".tables", "SELECT ';\n.quit';", trigger, "SELECT 2"]
    assert [each.line for each in found] == [2, 3, 4, 7]
    assert all(map(is_complete, ["", ".help", "SELECT 1; -- a"]))
    assert not any(map(is_complete, ["SELECT 1", "SELECT ';", "SELECT 1; /* a"]))


def test_a_script_stops_at_its_first_error(shell):
    script = "CREATE TABLE t (a UNIQUE);\nINSERT INTO t VALUES ('a\r\nb');\n"
    failing = "BEGIN; DELETE FROM t;\nSELEC 1;\nCOMMIT;"
    assert 'line 5: near "SELEC"' in shell(input=(script + failing).encode(), code=1)
    assert "without COMMIT" in shell("BEGIN", "DELETE FROM t", code=1)
    assert shell("--format=json", "SELECT a FROM t", ".quit", "SELEC") == '[{"a": "a\\r\\nb"}]\n'


def test_tables_and_schema_omit_internal_tables(shell):
    statements = "CREATE TABLE t (a INTEGER PRIMARY KEY AUTOINCREMENT);\nCREATE INDEX i ON t (a);\n"
    shell(input=statements)
    assert shell(".schema") == shell(".schema T") == statements
    assert shell("--format=csv", ".tables").split() == ["name", "t"]


@pytest.mark.parametrize(
    ("input", "text"),
    [
        (".mode xml", ".help lists them"),
        (".schema 'a", ".help lists them"),
        (".schema absent", "no such table"),
        (b"SELECT '\xff';", "UTF-8"),
        ("SELECT 1;".encode("utf-16"), "line 1 is not valid UTF-8: save the SQL as UTF-8"),
        ("SELECT 1\0;", "null character"),
        ("SELECT ?;", "bindings"),
        ("ATTACH ':memory:' AS other;", "not allowed"),
    ],
)
def test_wrong_input_is_explained(shell, input, text):
    assert text in shell(input=input, code=1)


def test_the_secret_comes_from_the_environment_or_a_file(serve, tmp_path):
    (file := tmp_path / "secret").write_text("0123456789abcdef")
    arguments = ["--endpoints", serve(Database(), secret=file.read_text()), "SELECT 1"]
    for variables in ({"RAFTYARD_SECRET": file.read_text()}, {"RAFTYARD_SECRET_FILE": str(file)}):
        assert CliRunner().invoke(sql, arguments, env=variables).exit_code == 0


def test_only_credentials_in_the_url_replace_the_secret_of_the_environment(serve, tmp_path):
    (file := tmp_path / "secret").write_text("0123456789abcdef")
    url = f"raftyard://{serve(Database(), secret=file.read_text())}"
    for query, secret in (("lease_s=600", file.read_text()), (f"secret_file={file}", "x" * 16)):
        arguments = ["--endpoints", f"{url}?{query}", "SELECT 1"]
        assert CliRunner().invoke(sql, arguments, env={"RAFTYARD_SECRET": secret}).exit_code == 0


def test_input_with_a_byte_order_mark_keeps_its_text(shell):
    script = ".mode json\r\nSELECT 'é\r\n\ufeff' AS a;\r\n"
    assert json.loads(shell(input=script.encode("utf-8-sig"))) == [{"a": "é\r\n\ufeff"}]


def test_a_group_that_does_not_answer(shell, monkeypatch):
    monkeypatch.setattr("statemachines.sqlite.dbapi.options.CALL_TIMEOUT_S_MIN", 0.5)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    assert address in shell("--endpoints", address, "--timeout=0.2", "SELECT 1", code=1)


@contextlib.contextmanager
def terminal(address, home):
    """Run the shell in a terminal. Yield a function that types keys and waits for texts."""
    ours, theirs = pty.openpty()
    environment = {"XDG_STATE_HOME": str(home), "TERM": "xterm", "PROMPT_TOOLKIT_NO_CPR": "1"}
    process = subprocess.Popen(
        [sys.executable, "-m", "consensus.cli", "sql", "--endpoints", address],
        env=os.environ | environment,
        **dict.fromkeys(["stdin", "stdout", "stderr"], theirs),
    )

    def type(keys, *texts):
        os.write(ours, keys.encode())
        seen = b""
        for text in texts:
            while text.encode() not in seen:
                assert select.select([ours], [], [], 60)[0], (text, seen)
                seen += os.read(ours, 4096)
            seen = seen.partition(text.encode())[2]

    try:
        type("", "sql>")
        yield type
        type("\x04")
        assert process.wait(60) == 0
    finally:
        process.kill()
        process.wait()
        os.close(ours)
        os.close(theirs)


@pytest.mark.slow
def test_a_terminal_has_line_editing_and_keeps_its_history(address, tmp_path):
    with terminal(address, tmp_path) as type:
        type("BEGIN;\r", "sql*>")
        type("SELEC 1;\r", "syntax error", "sql*>")
        type("COMMIT;\r", "sql>")
        type("ELECT 6 * 7\x01S\x05\r", "...>")
        type("* 101;\r", "4242", "sql>")
    assert (tmp_path / "raftyard" / "sql_history").stat().st_mode & 0o777 == 0o600
    with terminal(address, tmp_path) as type:
        type("\x1b[A", "101")
        type("\r", "4242", "sql>")


def inserts(numbers):
    return "".join(f"INSERT INTO t VALUES ({number});\n" for number in numbers)


@pytest.mark.parametrize("conflict", ["ABORT", "ROLLBACK"])
def test_an_error_among_many_writes_names_its_line(shell, conflict):
    shell(f"CREATE TABLE t (a UNIQUE ON CONFLICT {conflict})")
    script = f"BEGIN;\n{inserts([*range(1500), 7, -1])}COMMIT;"
    assert "line 1502: UNIQUE" in shell(input=script, code=1)
    assert "line 3: UNIQUE" in shell(input=inserts([1, 2, 1, 3]), code=1)
    assert "UTF-8" in shell(input=inserts([4]).encode() + b"SELECT '\xff';", code=1)
    assert shell("--format=csv", "SELECT a FROM t").split() == ["a", "1", "2", "4"]


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_every_line_ending_ends_comments_and_commands(shell, end):
    lines = [".mode json", "-- a", "CREATE TABLE t (a); -- b", "INSERT INTO t -- c"]
    lines += ["VALUES ('x", "y');", "SELECT a FROM t;"]
    assert json.loads(shell(input=end.join(lines).encode())) == [{"a": f"x{end}y"}]


@pytest.mark.slow
def test_a_write_runs_while_its_pipe_stays_open(shell, address):
    command = [sys.executable, "-m", "consensus.cli", "sql", "--endpoints", address]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        process.stdin.write(b"CREATE TABLE early (a);\nINSERT INTO ")
        process.stdin.flush()
        wait_until_sync(lambda: "early" in shell(".tables"), 60)
        process.stdin.write(b"early VALUES (1);")
    assert process.returncode == 0
