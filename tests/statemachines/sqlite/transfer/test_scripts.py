"""The shell and the import divide a script where SQLite does, in linear time."""

import random
import sqlite3

import pytest

from statemachines.sqlite import import_database
from statemachines.sqlite.shell.statements import split
from statemachines.sqlite.transfer.scripts import Scanner


def test_the_scanner_finds_the_semicolons_that_sqlite_finds():
    generator = random.Random(1)
    for _ in range(2000):
        script = "".join(generator.choices([*";;;\n\n'\"`[]-/*a", "--", "/*", "*/"], k=20))
        scanner, text, ends = Scanner(), "", []
        for line in script.splitlines(keepends=True):
            for piece, may_end in scanner.pieces(line):
                text += piece
                if may_end:
                    ends.append(len(text))
        assert text == script
        # With a word before it, only the last semicolon can complete the text.
        assert ends == [
            index + 1
            for index, character in enumerate(script)
            if character == ";"
            and sqlite3.complete_statement(f"{script[:index]} a;")
            and not sqlite3.complete_statement(f"{script[:index]} a")
        ], script


@pytest.mark.parametrize("form", ["'{}'", "1 /* {} */"])
@pytest.mark.parametrize("separator", [" ", "\n"])
def test_a_value_with_many_semicolons_is_not_read_again(form, separator, tmp_path, monkeypatch):
    script = f"CREATE TABLE t AS SELECT {form.format(f'color: red;{separator}' * 1000)} AS a;"
    lengths, original = [], sqlite3.complete_statement
    monkeypatch.setattr(
        sqlite3, "complete_statement", lambda sql: lengths.append(len(sql)) or original(sql)
    )
    assert [each.text for each in split(script.splitlines(keepends=True))] == [script]
    (source := tmp_path / "dump.sql").write_text(script)
    import_database(source, tmp_path / "backup")
    assert sum(lengths) < 4 * len(script)
