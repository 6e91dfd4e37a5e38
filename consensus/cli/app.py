"""``raftyard``: serve a state machine and call it."""

from __future__ import annotations

import functools
import io
import json
import os
import re
import sys
from importlib.metadata import entry_points
from typing import Any, Final, cast

import click

from consensus import __version__
from consensus.cli import inspection, operations
from consensus.cli.check import check
from consensus.cli.common import EXIT_UNKNOWN, fail, timeout_s, with_client
from consensus.cli.consumers import consumer
from consensus.cli.members import member
from consensus.cli.serve import serve
from consensus.errors import ChangeRefused, ConfigError, ConsensusError, OutcomeUnknown
from consensus.machines.calls import encode_call
from consensus.remote.client import SyncClient
from consensus.remote.wire import BadRequest, UnsupportedResult
from consensus.types import Consistency

COMMANDS_GROUP: Final = "raftyard.commands"
"""The group of entry points by which other packages add a ``click.Command``."""

_LABELLED_TEXT: Final = re.compile(r'\s*[\[{][^\[\]{}"]*[\]}].*[^\]}\s]\s*', re.DOTALL)
"""Text such as "[urgent] call back", which nobody has meant as JSON."""


class _Commands(click.Group):
    """Finds the commands of other packages, and prints the errors of all commands in one line."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted({*self.commands, *entry_points(group=COMMANDS_GROUP).names})

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name in self.commands:
            return self.commands[cmd_name]
        for entry in entry_points(group=COMMANDS_GROUP, name=cmd_name):
            try:
                return cast(click.Command, entry.load())
            except Exception as error:
                reason = f"The command {cmd_name} cannot be loaded: {error}"
                return click.Command(
                    cmd_name,
                    {"ignore_unknown_options": True, "allow_extra_args": True},
                    functools.partial(fail, reason),
                    help=reason,
                )
        return None

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except OutcomeUnknown as error:
            fail(f"outcome unknown, it may have been applied: {error}", EXIT_UNKNOWN)
        except ChangeRefused as error:
            fail(str(error.__cause__ or error))  # the cause lacks the advice for Python programs
        except ConsensusError as error:
            fail(error)


@click.group(cls=_Commands, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__)
def main() -> None:
    """Serve a replicated state machine and call it."""
    if isinstance(sys.stdout, io.TextIOWrapper):  # results and problems can contain any text
        sys.stdout.reconfigure(errors="backslashreplace")


def _arguments(values: tuple[str, ...]) -> dict[str, Any]:
    """Return the arguments in name=value pairs; values that are not JSON are text."""
    arguments: dict[str, Any] = {}
    for value in values:
        name, equals, text = value.partition("=")
        if not equals or not name:
            raise ConfigError(f"argument {value!r} is not name=value")
        try:
            arguments[name] = json.loads(text)
        except (ValueError, RecursionError) as error:
            if text.lstrip().startswith(("{", "[")) and not _LABELLED_TEXT.fullmatch(text):
                raise ConfigError(
                    f"the value of {name} is not valid JSON: {error}. Nothing was sent. Protect "
                    f"JSON from the shell, as in {name}='{{\"a\": 1}}', or quote it as text, as in "
                    f"{name}='\"[a]\"'"
                ) from None
            arguments[name] = text
    return arguments


def _encode(method: str, arguments: tuple[str, ...], raw: bool) -> bytes:
    if raw:
        if arguments:
            raise ConfigError("--raw takes one text, and no arguments")
        return os.fsencode(method)
    return encode_call(method, _arguments(arguments))


def _print(result: Any) -> None:
    """Print a result as JSON, or exit with an error if it is a refusal."""
    if isinstance(result, bytes):
        sys.stdout.buffer.write(result + b"\n")
        return
    if isinstance(result, dict) and result.keys() - {"$exception"} == {"refused"}:
        fail(f"refused: {result['refused']}")
    text = json.dumps(result, ensure_ascii=False, default=repr)
    try:
        text.encode(sys.stdout.encoding)
    except UnicodeEncodeError:  # a lone surrogate, or a terminal without UTF-8
        text = json.dumps(result, default=repr)
    click.echo(text)


@main.command()
@click.argument("method")
@click.argument("arguments", nargs=-1, metavar="[NAME=VALUE]...")
@click.option("--raw", is_flag=True, help="METHOD is the complete command, as text.")
@with_client
def call(client: SyncClient, method: str, arguments: tuple[str, ...], raw: bool) -> None:
    """Run a command of the served machine and print its result as JSON.

    A VALUE is JSON, or otherwise text. Quote text that looks like a number: id='"7"'. Malformed
    JSON that begins with { or [ is refused.

    Exits with 3 if the command may have been applied or not.
    """
    try:
        _print(client.propose(_encode(method, arguments, raw), timeout_s()).result)
    except UnsupportedResult as error:
        _print({"text": error.text})
    except BadRequest as error:
        fail(f"refused: {error}")


@main.command()
@click.argument("method")
@click.argument("arguments", nargs=-1, metavar="[NAME=VALUE]...")
@click.option("--raw", is_flag=True, help="METHOD is the complete query, as text.")
@click.option("--serializable", is_flag=True, help="Answer from one member, which may be behind.")
@with_client
def query(
    client: SyncClient, method: str, arguments: tuple[str, ...], raw: bool, serializable: bool
) -> None:
    """Run a query of the served machine and print its result as JSON."""
    consistency = Consistency.SERIALIZABLE if serializable else Consistency.LINEARIZABLE
    try:
        _print(client.query(_encode(method, arguments, raw), consistency, timeout_s()))
    except UnsupportedResult as error:
        _print({"text": error.text})


operations.backup.add_command(inspection.extract)
for command in (
    serve,
    check,
    member,
    consumer,
    inspection.show_log,
    inspection.state,
    *operations.COMMANDS,
):
    main.add_command(command)


if __name__ == "__main__":
    main()
