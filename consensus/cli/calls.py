"""``raftyard call`` and ``raftyard query``."""

from __future__ import annotations

import json
import os
import sys
from typing import Any, Final

import click

from consensus.cli.common import fail, timeout_s, with_client
from consensus.errors import ConfigError
from consensus.machines.outcomes.results import raise_failure
from consensus.remote import wire
from consensus.remote.client import SyncClient
from consensus.remote.json_calls import parse_arguments, post_call
from consensus.runtime.reasons import UNCONVERTED_DICT, reason_of

ARGUMENTS: Final = click.argument("arguments", nargs=-1, metavar="[NAME=VALUE]...")
CONVERT: Final = click.option(
    "--convert",
    is_flag=True,
    help="Also convert JSON objects to the classes in the parameters' annotations.",
)


@click.command()
@click.argument("method")
@ARGUMENTS
@click.option("--raw", is_flag=True, help="Send METHOD unchanged as the whole command.")
@CONVERT
@with_client
def call(client: SyncClient, **options: Any) -> None:
    """Run a command and print its result as JSON.

    Each VALUE is parsed as JSON if possible, and is otherwise treated as a string. It is then
    converted to the parameter's annotated type, such as UUID, Decimal or date. A value that begins
    with { or [ must be valid JSON.

    Exits with 3 if it is unknown whether the command was applied.
    """
    try:
        result = _propose(client, _request(**options))
    except wire.BadRequest as error:
        fail(f"refused: {error}")
    raise_failure(result)
    _print(result)


@click.command()
@click.argument("method")
@ARGUMENTS
@click.option("--raw", is_flag=True, help="Send METHOD unchanged as the whole query.")
@CONVERT
@click.option(
    "--serializable",
    is_flag=True,
    help="Read from one member without a quorum. The data may be stale.",
)
@with_client
def query(client: SyncClient, serializable: bool, **options: Any) -> None:
    """Run a query and print its result as JSON."""
    consistency = "serializable" if serializable else "linearizable"
    _print(_result(client, "/query", {**_request(**options), "consistency": consistency}))


def _request(method: str, arguments: tuple[str, ...], raw: bool, convert: bool) -> dict[str, Any]:
    if raw:
        if arguments:
            raise ConfigError("--raw takes one string, and no arguments")
        return wire.encode_command(os.fsencode(method))
    return json_request(method, split_arguments(arguments), convert)


def split_arguments(arguments: tuple[str, ...]) -> dict[str, str]:
    """Return the text of each NAME=VALUE by its name."""
    typed = {}
    for argument in arguments:
        name, equals, text = argument.partition("=")
        if not equals or not name:
            raise ConfigError(f"argument {argument!r} is not name=value")
        typed[name] = text
    return typed


def json_request(method: str, typed: dict[str, str], convert: bool) -> dict[str, Any]:
    """Return the body of a call whose arguments the member converts."""
    return {
        "method": method,
        **parse_arguments(typed),
        "convert": True,
        "keep_objects": not convert,
    }


def _propose(client: SyncClient, request: dict[str, Any]) -> Any:
    """Warn of a missing --convert before the command runs. A person can then withdraw it."""
    try:
        return _result(client, "/propose", {**request, "refuse_dicts": True})
    except wire.BadRequest as error:  # nothing was applied
        if reason_of(error) != UNCONVERTED_DICT:
            raise
        click.echo(f"raftyard: warning: {error}", err=True)
    if os.isatty(0) and os.isatty(2):
        click.confirm("Run the command with the dict?", abort=True, err=True)
    return _result(client, "/propose", request, warns=False)


def _result(client: SyncClient, path: str, request: dict[str, Any], warns: bool = True) -> Any:
    posting = post_call(client._operations, path, request, timeout_s())
    response = client._get_dispatcher().portal.run(posting, writes=path == "/propose")
    if warns:
        for warning in response.get("warnings", ()):
            click.echo(f"raftyard: warning: {warning}", err=True)
    try:
        return wire.decode_result(response["result"])
    except wire.UnsupportedResult as error:
        return {"text": error.text}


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
