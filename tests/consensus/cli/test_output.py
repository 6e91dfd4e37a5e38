"""Stored text cannot control a terminal, whichever command prints it."""

from __future__ import annotations

import json
import os
import pty
import subprocess
import sys

import pytest

from consensus import MethodMachine, Refused, command
from consensus.cli.output import print_table, protect_streams
from consensus.testing import ReplicaGroup
from statemachines import Database
from tests.consensus.cli.terminals import read_all

TEXT = "\x1b]0;title\x07 \u202e\x9b2J\r!"
ESCAPED = r"\u001b]0;title\u0007 \u202e\u009b2J"


@pytest.mark.parametrize("name", ["stdout", "stderr"])
def test_a_terminal_receives_text_bytes_and_json_without_control_characters(name, monkeypatch):
    ours, theirs = pty.openpty()
    with open(theirs, "w", encoding="utf-8") as stream, monkeypatch.context() as patch:
        patch.setattr(sys, name, stream)
        protect_streams()
        output = getattr(sys, name)
        print(TEXT, "é\ud800\t.", file=output)
        print(json.dumps(TEXT, ensure_ascii=False), file=output)
        output.buffer.write(b"\x1bc\x9b")
        output.close()
    text, as_json, data = read_all(ours).split("\n")
    assert text == ESCAPED + "\\u000d! é\\ud800\t."
    assert json.loads(as_json) == TEXT and as_json.isprintable()
    assert data == r"\u001bc\x9b"


def test_a_file_receives_the_data_unchanged(tmp_path, monkeypatch):
    with open(tmp_path / "out", "w", encoding="utf-8") as stream, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", stream)
        protect_streams()
        print(TEXT, end="")
    assert (tmp_path / "out").read_bytes() == TEXT.encode()


@pytest.mark.parametrize("name", ["a", "n" * 90])
def test_a_table_loses_no_word(name, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "40")
    words = ["no-leader", "is", "a", "problem"] * 5
    print_table(["name", "state"], [[name, " ".join(words)], ["b\nc", ""]])
    printed = capsys.readouterr().out
    assert printed.split() == ["name", "state", name, *words, r"b\u000ac"]
    assert len(name) > 40 or max(map(len, printed.splitlines())) <= 40


class Notes(MethodMachine):
    @command
    def refuse(self) -> None:
        raise Refused(TEXT)


@pytest.mark.slow
def test_commands_and_the_sql_shell_follow_the_rule():
    with ReplicaGroup({"notes": Notes, "db": Database}, size=1, ports=True) as group:
        statements = ["CREATE TABLE notes (text)", ("INSERT INTO notes VALUES (?)", [TEXT])]
        group.proxy(Database, "db").batch(statements)
        for words in (
            ["call", "notes.refuse"],
            ["log"],
            ["sql", "--name", "db", "--format", "csv", "SELECT text FROM notes"],
            ["sql", "--name", "db", "SELECT json_extract('{}', text) FROM notes"],
        ):
            ours, theirs = pty.openpty()
            raftyard = [sys.executable, "-m", "consensus.cli", *words]
            streams = {"stdin": subprocess.DEVNULL, "stdout": theirs, "stderr": theirs}
            with subprocess.Popen([*raftyard, "--endpoints", group.client_address("a")], **streams):
                os.close(theirs)
                received = read_all(ours)
            assert "title" in received and not {*"\x1b\x07\x9b\u202e"} & {*received}, words
