"""``raftyard``: serve a state machine and call it."""

from __future__ import annotations

import json
import sys
from typing import Any

import click
import rich.box
import rich.console
import rich.table

from consensus import __version__
from consensus.calls.wire import BadRequest, UnsupportedResult
from consensus.cli import operations
from consensus.cli.common import (
    EXIT_FAILED,
    client_options,
    fail,
    run_with_client,
)
from consensus.cli.members import member
from consensus.cli.serve import serve
from consensus.client import Client
from consensus.errors import ConfigError
from consensus.machines.calls import encode_call
from consensus.types import Consistency


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__)
def main() -> None:
    """Serve a replicated state machine and call it."""


def _arguments(values: tuple[str, ...]) -> dict[str, Any]:
    """Return the arguments in name=value pairs; values that are not JSON are text."""
    arguments: dict[str, Any] = {}
    for value in values:
        name, equals, text = value.partition("=")
        if not equals or not name:
            raise ConfigError(f"argument {value!r} is not name=value")
        try:
            arguments[name] = json.loads(text)
        except ValueError:
            arguments[name] = text
    return arguments


def _encode(method: str, arguments: tuple[str, ...], raw: bool) -> bytes:
    if raw:
        if arguments:
            raise ConfigError("--raw takes one text, and no arguments")
        return method.encode()
    return encode_call(method, _arguments(arguments))


def _print(result: Any) -> None:
    """Print a result as JSON, or exit with an error if it is a refusal."""
    if isinstance(result, bytes):
        sys.stdout.buffer.write(result + b"\n")
        return
    if isinstance(result, dict) and result.keys() - {"$exception"} == {"refused"}:
        fail(f"refused: {result['refused']}")
    click.echo(json.dumps(result, ensure_ascii=False, default=repr))


@main.command()
@click.argument("method")
@click.argument("arguments", nargs=-1, metavar="[NAME=VALUE]...")
@click.option("--raw", is_flag=True, help="METHOD is the complete command, as text.")
@client_options
def call(
    method: str, arguments: tuple[str, ...], raw: bool, endpoints: str, timeout_s: float
) -> None:
    """Run a command of the served machine and print its result as JSON.

    A VALUE is JSON, or otherwise text. Quote text that looks like a number: id='"7"'.

    Exits with 3 if the command may have been applied or not.
    """

    async def propose(client: Client) -> Any:
        try:
            return (await client.propose(_encode(method, arguments, raw), timeout_s)).result
        except UnsupportedResult as error:
            return {"text": error.text}
        except BadRequest as error:
            fail(f"refused: {error}")

    _print(run_with_client(endpoints, propose))


@main.command()
@click.argument("method")
@click.argument("arguments", nargs=-1, metavar="[NAME=VALUE]...")
@click.option("--raw", is_flag=True, help="METHOD is the complete query, as text.")
@click.option("--serializable", is_flag=True, help="Answer from one member, which may be behind.")
@client_options
def query(
    method: str,
    arguments: tuple[str, ...],
    raw: bool,
    serializable: bool,
    endpoints: str,
    timeout_s: float,
) -> None:
    """Run a query of the served machine and print its result as JSON."""
    consistency = Consistency.SERIALIZABLE if serializable else Consistency.LINEARIZABLE

    async def run(client: Client) -> Any:
        try:
            return await client.query(_encode(method, arguments, raw), consistency, timeout_s)
        except UnsupportedResult as error:
            return {"text": error.text}

    _print(run_with_client(endpoints, run))


@main.command()
@click.option("--json", "as_json", is_flag=True, help="Print all fields as JSON.")
@client_options
def status(as_json: bool, endpoints: str, timeout_s: float) -> None:
    """Show the status of each member. Exits with 1 if one does not answer."""
    found: dict[str, dict[str, Any]] = run_with_client(
        endpoints, lambda client: client.status(timeout_s)
    )
    if as_json:
        click.echo(json.dumps(found, indent=1))
    else:
        table = rich.table.Table(box=rich.box.SIMPLE)
        for column in ("endpoint", "name", "role", "term", "leader", "applied", "state"):
            table.add_column(column, no_wrap=column != "state", overflow="fold")
        for endpoint, fields in found.items():
            keys = ("name", "role", "term", "leader", "applied_index")
            row = [str(fields.get(key, "")) for key in keys]
            state = fields.get("error") or fields.get("halted")
            state = state or "; ".join(fields.get("problems", ())) or "ok"
            table.add_row(endpoint.removeprefix("http://"), *row, state)
        rich.console.Console(markup=False, emoji=False).print(table)
    if any("error" in fields for fields in found.values()):
        sys.exit(EXIT_FAILED)


for command in (serve, member, *operations.COMMANDS):
    main.add_command(command)


if __name__ == "__main__":
    main()
