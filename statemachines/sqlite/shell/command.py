"""The command ``raftyard sql``, which the entry point group ``raftyard.commands`` names."""

from __future__ import annotations

import contextlib
import os
import sqlite3
import sys
from collections.abc import Callable, Iterable
from typing import Any, Final, NoReturn
from urllib.parse import parse_qsl

import click

from statemachines.sqlite import dbapi
from statemachines.sqlite.shell.formats import FORMATS
from statemachines.sqlite.shell.interpreter import Interpreter
from statemachines.sqlite.shell.statements import split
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


def _run_script(interpreter: Interpreter, lines: Iterable[str]) -> None:
    """Run statements until the first error."""
    for statement in split(lines):
        try:
            interpreter.run(statement.text)
        except dbapi.CommitUnknown as error:
            _fail(f"line {statement.line}: {error}", EXIT_UNKNOWN)
        except sqlite3.Error as error:
            _fail(f"line {statement.line}: {error}")
        if interpreter.finished:
            return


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
            if interactive:
                from statemachines.sqlite.shell.terminal import interact

                connection.execute("SELECT 1")
                interact(interpreter)
            elif statements:
                for text in statements:
                    if not interpreter.finished:
                        _run_script(interpreter, text.splitlines(keepends=True))
            else:
                _run_script(interpreter, decoded_lines(sys.stdin.buffer))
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
