"""``raftyard call`` and ``raftyard query``."""

from __future__ import annotations

import json
import os
import sys
from typing import Any, Final

import click

from consensus.cli.common import fail, serializable_option, timeout_s, with_client
from consensus.client import wire
from consensus.client.client import SyncClient
from consensus.client.json_calls import post_call, raised_by, typed_request
from consensus.errors import ConfigError
from consensus.machines.outcomes.results import raise_failure

ARGUMENTS: Final = click.argument("arguments", nargs=-1, metavar="[NAME=VALUE]...")


@click.command()
@click.argument("method")
@ARGUMENTS
@click.option("--raw", is_flag=True, help="Send METHOD unchanged as the whole command.")
@with_client
def call(client: SyncClient, **options: Any) -> None:
    """Run a command and print its result as JSON.

    Each VALUE is converted to the parameter's annotated type, such as str, UUID, Decimal or one of
    your classes. Write lists and objects as JSON. Without an annotation, a VALUE is JSON if
    possible, and otherwise a string, but one that begins with { or [ must be valid JSON.

    Exits with 3 if it is unknown whether the command was applied.
    """
    try:
        result = _result(client, "/propose", _request(**options))
    except wire.BadRequest as error:
        fail(f"refused: {error}")
    _print(result)


@click.command()
@click.argument("method")
@ARGUMENTS
@click.option("--raw", is_flag=True, help="Send METHOD unchanged as the whole query.")
@serializable_option
@with_client
def query(client: SyncClient, serializable: bool, **options: Any) -> None:
    """Run a query and print its result as JSON."""
    consistency = "serializable" if serializable else "linearizable"
    _print(_result(client, "/query", {**_request(**options), "consistency": consistency}))


def _request(method: str, arguments: tuple[str, ...], raw: bool) -> dict[str, Any]:
    if raw:
        if arguments:
            raise ConfigError("--raw takes one string, and no arguments")
        return wire.encode_command(os.fsencode(method))
    return typed_request(method, split_arguments(arguments))


def split_arguments(arguments: tuple[str, ...]) -> dict[str, str]:
    """Return the text of each NAME=VALUE by its name."""
    typed = {}
    for argument in arguments:
        name, equals, text = argument.partition("=")
        if not equals or not name:
            raise ConfigError(f"argument {argument!r} is not name=value")
        typed[name] = text
    return typed


def _result(client: SyncClient, path: str, request: dict[str, Any]) -> Any:
    """Return what a method has returned, or exit with an error if it has raised an exception."""
    posting = post_call(client._operations, path, request, timeout_s())
    response = client._get_dispatcher().portal.run(posting, writes=path == "/propose")
    for warning in response.get("warnings", ()):
        click.echo(f"raftyard: warning: {warning}", err=True)
    if raised := raised_by(response):
        if raised == "refused":
            fail(f"refused: {response['result']['refused']}")
        raise_failure(response["result"])
    try:
        return wire.decode_result(response["result"])
    except wire.UnsupportedResult as error:
        return {"text": error.text}


def _print(result: Any) -> None:
    """Print a result as JSON."""
    if isinstance(result, bytes):
        sys.stdout.buffer.write(result + b"\n")
        return
    text = json.dumps(result, ensure_ascii=False, default=repr)
    try:
        text.encode(sys.stdout.encoding)
    except UnicodeEncodeError:  # a lone surrogate, or a terminal without UTF-8
        text = json.dumps(result, default=repr)
    click.echo(text)
