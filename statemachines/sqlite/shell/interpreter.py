"""Runs the statements and dot commands of the shell on a connection."""

from __future__ import annotations

import shlex
import sqlite3
from typing import Final, TextIO

from statemachines.sqlite import dbapi
from statemachines.sqlite.protocol import RESERVED_PREFIX
from statemachines.sqlite.shell.formats import FORMATS

HELP: Final = """\
SQL statements end with a semicolon. Outside BEGIN and COMMIT, each is a transaction.
.tables          list the tables and views
.schema [TABLE]  show the CREATE statements
.mode FORMAT     write rows as table, csv or json
.help            show this text
.quit            leave the shell; also Ctrl-D"""

_USER_OBJECTS: Final = (
    "FROM sqlite_master WHERE tbl_name NOT GLOB 'sqlite_*' "
    f"AND tbl_name NOT GLOB '{RESERVED_PREFIX}*' AND sql IS NOT NULL"
)


class Interpreter:
    """Writes results to ``output`` in one of ``FORMATS``.

    Attributes:
        finished: whether ``.quit`` was given.
    """

    def __init__(self, connection: dbapi.Connection, format: str, output: TextIO) -> None:
        self.connection = connection
        self.finished = False
        self._format = format
        self._output = output

    def run(self, text: str) -> None:
        """Run one statement or dot command; raise ``sqlite3.Error`` if it fails."""
        if text.startswith("."):
            self._run_command(text)
        elif (cursor := self.connection.execute(text)).description:
            names = [column[0] for column in cursor.description]
            FORMATS[self._format](names, cursor.fetchall(), self._output)
        self._output.flush()

    def _run_command(self, text: str) -> None:
        try:
            words = shlex.split(text)
        except ValueError:
            words = []
        match words:
            case [".quit" | ".exit"]:
                self.finished = True
            case [".help"]:
                print(HELP, file=self._output)
            case [".mode", format] if format in FORMATS:
                self._format = format
            case [".tables"]:
                self.run(f"SELECT name {_USER_OBJECTS} AND type IN ('table', 'view') ORDER BY name")
            case [".schema"]:
                self._write_schema(None)
            case [".schema", table]:
                self._write_schema(table)
            case _:
                raise sqlite3.ProgrammingError(f"{text!r} is not a command; .help lists them")

    def _write_schema(self, table: str | None) -> None:
        select = f"SELECT sql {_USER_OBJECTS} AND tbl_name = coalesce(?, tbl_name) COLLATE NOCASE"
        rows = self.connection.execute(f"{select} ORDER BY rowid", [table]).fetchall()
        if table is not None and not rows:
            raise sqlite3.OperationalError(f"no such table: {table}")
        for (sql,) in rows:
            print(f"{sql};", file=self._output)
