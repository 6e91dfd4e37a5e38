"""The command ``raftyard sql``, which the entry point group ``raftyard.commands`` names."""

from __future__ import annotations

import contextlib
import io
import os
import sqlite3
import sys
from collections.abc import Callable, Iterable
from typing import Any, Final, NoReturn
from urllib.parse import parse_qsl

import click

from statemachines.sqlite import dbapi
from statemachines.sqlite.dbapi.scripts import FOLLOWING_CHARACTERS_MAX, Script, is_plain_write
from statemachines.sqlite.dbapi.values import checked_sql
from statemachines.sqlite.shell.formats import FORMATS
from statemachines.sqlite.shell.interpreter import Interpreter
from statemachines.sqlite.shell.statements import Statement, split
from statemachines.sqlite.transfer.scripts import decoded_lines

EXIT_FAILED: Final = 1
EXIT_UNKNOWN: Final = 3
LEASE_S: Final = 60.0
"""How long other writers wait for a person who is typing the next statement of a transaction."""

_CREDENTIALS: Final = {"secret", "secret_file", "cacert", "cert", "key"}
_FILE_OPTIONS: Final = {
    "key": "Private key of --cert.",
    "cert": "This client's certificate.",
    "cacert": "CA of the members' certificates.",
    "secret-file": "File with the group's secret.  [default: the value of RAFTYARD_SECRET]",
}


def _file_options(function: Callable[..., None]) -> Callable[..., None]:
    for name, text in _FILE_OPTIONS.items():
        variable = f"RAFTYARD_{name.upper().replace('-', '_')}"
        function = click.option(f"--{name}", metavar="PATH", envvar=variable, help=text)(function)
    return function


def _fail(message: object, code: int = EXIT_FAILED) -> NoReturn:
    click.echo(f"raftyard: {message}", err=True)
    sys.exit(code)


def _fail_at(statement: Statement, error: sqlite3.Error) -> NoReturn:
    is_unknown = isinstance(error, dbapi.CommitUnknown)
    _fail(f"line {statement.line}: {error}", EXIT_UNKNOWN if is_unknown else EXIT_FAILED)


class _ScriptRunner:
    """Runs the statements of the input, and exits at the first error.

    Writes that print nothing are collected, so that the driver can send them together. They run
    before anything else happens, and that includes waiting for more input: the writer of a pipe may
    be waiting for their effect.
    """

    def __init__(self, interpreter: Interpreter) -> None:
        self._interpreter = interpreter
        self._writes: list[Statement] = []

    def run(self, lines: Iterable[str]) -> None:
        try:
            for statement in split(lines):
                if not statement.text.startswith(".") and is_plain_write(statement.text):
                    checked_sql(statement.text)
                    self._writes.append(statement)
                    continue
                self.flush()
                try:
                    self._interpreter.run(statement.text)
                except sqlite3.Error as error:
                    _fail_at(statement, error)
                if self._interpreter.finished:
                    break
        except sqlite3.Error, UnicodeError:  # the input is invalid only from here on
            self.flush()
            raise
        self.flush()

    def flush(self) -> None:
        """Run the collected writes."""
        writes, self._writes = self._writes, []
        script = Script(write.text for write in writes)
        try:
            self._interpreter.connection._run_script(script)
        except sqlite3.Error as error:
            _fail_at(writes[script.done], error)


class _Input(io.RawIOBase):
    """Calls a function before each read of a stream."""

    def __init__(self, stream: Any, before_read: Callable[[], None]) -> None:
        self._stream, self._before_read = stream, before_read

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._before_read()
        return int(self._stream.readinto1(buffer))


@click.command()
@click.argument("statements", nargs=-1, metavar="[SQL]...")
@click.option(
    "--endpoints",
    default="http://localhost:2379",
    show_default=True,
    envvar="RAFTYARD_ENDPOINTS",
    help="Client addresses of one or more members, separated by commas, or a raftyard:// URL.",
)
@click.option("--name", help="Name of the database, if the group has several state machines.")
@click.option("--format", type=click.Choice(list(FORMATS)), default="table", show_default=True)
@click.option(
    "--timeout",
    type=click.FloatRange(0, min_open=True),
    help="Seconds that a statement waits for the group and for other writers.  [default: 30]",
)
@_file_options
def sql(statements: tuple[str, ...], endpoints: str, format: str, **given: Any) -> None:
    """Run SQL on a replicated database.

    Without arguments, statements are read from standard input. In a terminal, this opens a shell
    with line editing and history. Statements from arguments or a script stop at the first error.

    Exits with 3 if it is unknown whether a statement was applied.
    """
    options = {name: value for name, value in given.items() if value is not None}
    named = options.keys() | dict(parse_qsl(endpoints.partition("?")[2])).keys()
    if not named & _CREDENTIALS:
        options["secret"] = os.environ.get("RAFTYARD_SECRET")
    if not statements and sys.stdin is None:
        _fail("the standard input is closed: pass the SQL as an argument")
    interactive = not statements and sys.stdin.isatty()
    if interactive and "lease_s" not in named:
        options["lease_s"] = LEASE_S
    try:
        connection = dbapi.connect(endpoints, isolation_level=None, **options)
        with contextlib.closing(connection):
            interpreter = Interpreter(connection, format, sys.stdout)
            runner = _ScriptRunner(interpreter)
            if interactive:
                from statemachines.sqlite.shell.terminal import interact

                connection.execute("SELECT 1")
                interact(interpreter)
            elif statements:
                for text in statements:
                    if not interpreter.finished:
                        runner.run(text.splitlines(keepends=True))
            else:
                stream = _Input(sys.stdin.buffer, runner.flush)
                runner.run(decoded_lines(io.BufferedReader(stream, FOLLOWING_CHARACTERS_MAX)))
            if connection.in_transaction:
                _fail("the transaction was rolled back, because the input ended without COMMIT")
    except sqlite3.Error as error:
        _fail(error)
    except UnicodeError as error:
        _fail(f"the input and the output must be UTF-8: {error}")
    except BrokenPipeError:
        raise  # click exits without a message, as other programs do before `head`
    except OSError as error:
        sys.stdout = sys.stderr  # Python would otherwise fail again to flush it at the exit
        _fail(f"cannot read the input or write the output: {error}")
