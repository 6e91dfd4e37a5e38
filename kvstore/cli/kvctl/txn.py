"""``txn``: a transaction from text, in etcdctl's grammar.

Three blocks, each ended by an empty line: comparisons, operations if all of them hold, operations
if not. With ``-i`` a heading says which block comes next.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import click

from kvstore.cli.kvctl import kv
from kvstore.cli.kvctl.arguments import normalize
from kvstore.cli.kvctl.failures import EXIT_INVALID_INPUT, BadArguments, Failure
from kvstore.cli.kvctl.golang import (
    QUOTED,
    parse_id,
    parse_integer,
    split_arguments,
    unquote,
)
from kvstore.cli.kvctl.settings import settings_of
from kvstore.cli.kvctl.stdin import input_lines
from kvstore.pb import etcdserverpb_pb2 as pb

_COMPARISON: Final = re.compile(rf"(\w+)\(\s*({QUOTED})\s*\)\s*(\S+)\s+({QUOTED})", re.DOTALL)
_OPERATORS: Final = {
    "=": pb.Compare.EQUAL,
    "!=": pb.Compare.NOT_EQUAL,
    ">": pb.Compare.GREATER,
    "<": pb.Compare.LESS,
}
_TARGETS: Final = {
    "ver": (pb.Compare.VERSION, "version"),
    "version": (pb.Compare.VERSION, "version"),
    "c": (pb.Compare.CREATE, "create_revision"),
    "create": (pb.Compare.CREATE, "create_revision"),
    "m": (pb.Compare.MOD, "mod_revision"),
    "mod": (pb.Compare.MOD, "mod_revision"),
    "val": (pb.Compare.VALUE, "value"),
    "value": (pb.Compare.VALUE, "value"),
    "lease": (pb.Compare.LEASE, "lease"),
}

_HELP = """Run several operations atomically, depending on conditions.

Reads three blocks from standard input, each ended by an empty line: conditions, operations if all
of them are true, operations otherwise. Conditions compare the value, version, create, mod or lease
of a key by =, !=, < or > with a double-quoted string. Leases are IDs as printed by `lease grant`.

\b
Example:
  kvctl txn <<'END'
  value("/config/title") = "Welcome"
  \b
  put /config/title "new title"
  get /config/title
  \b
  get /config/title
  \b
  END
"""


def parse_compare(line: str) -> pb.Compare:
    """Parse a condition such as ``value("/a") = "1"``."""
    found = _COMPARISON.match(line)
    if found is None:
        raise Failure(f"malformed comparison: {line}", EXIT_INVALID_INPUT)
    target, key, operator, operand = found.groups()
    if target not in _TARGETS:
        raise Failure(f"malformed comparison: {line} (unknown target {target})", EXIT_INVALID_INPUT)
    if operator not in _OPERATORS:
        raise Failure(
            f"malformed comparison: {line} (unknown operator {operator}: =, !=, < or >)",
            EXIT_INVALID_INPUT,
        )
    kind, field = _TARGETS[target]
    try:
        message = pb.Compare(result=_OPERATORS[operator], target=kind, key=unquote(key))
        value = unquote(operand)
        if field == "value":
            message.value = value
        else:
            parse = parse_id if field == "lease" else parse_integer
            setattr(message, field, parse(value.decode()))
    except ValueError:
        hint = ""
        if field == "lease":
            hint = f" ({operand} is not a lease ID: write it as `lease grant` printed it)"
        raise Failure(f"invalid txn compare request: {line}{hint}", EXIT_INVALID_INPUT) from None
    return message


def parse_request(line: str) -> pb.RequestOp:
    """Parse an operation: ``get``, ``put`` or ``del`` as on the command line."""
    try:
        words = split_arguments(line)
    except ValueError as error:
        raise Failure(f"invalid txn request: {line} ({error})", EXIT_INVALID_INPUT) from None
    if len(words) < 2:
        raise Failure(f"invalid txn compare request: {line}", EXIT_INVALID_INPUT)
    name = words[0].decode("utf-8", "replace")
    command = {"get": kv.get, "put": kv.put, "del": kv.delete}.get(name)
    if command is None:
        raise Failure(f"invalid txn request: {line}", EXIT_INVALID_INPUT)
    arguments = [word.decode("utf-8", "surrogateescape") for word in words[1:]]
    try:
        arguments = normalize(command, arguments)
        # click keeps the names of the first context's help option, for later contexts too.
        context = command.make_context(name, arguments, help_option_names=["-h", "--help"])
        options = dict(context.params)
    except click.UsageError as error:
        raise Failure(
            f"invalid txn request: {line} ({error.format_message()})", EXIT_INVALID_INPUT
        ) from None
    args = options.pop("args")
    if name == "get":
        options.pop("print_value_only")
        return pb.RequestOp(request_range=kv.range_request(args, **options))
    if name == "put":
        return pb.RequestOp(request_put=kv.put_request(args, stdin=False, **options))
    return pb.RequestOp(request_delete_range=kv.delete_request(args, **options))


def _block(lines: Iterator[str], name: str, interactive: bool, hint: str = "") -> Iterator[str]:
    """Yield lines up to an empty one."""
    if interactive:
        click.echo(f"{name}{hint}:")
    for line in map(str.strip, lines):
        if not line:
            return
        yield line
    raise Failure(
        f"EOF: the input ends without the empty line after the {name}. End each of the three "
        "blocks with an empty line, even a block that is empty",
        EXIT_INVALID_INPUT,
    )


@click.command(help=_HELP, short_help="Run a transaction")
@click.argument("args", metavar="", nargs=-1)
@click.option("-i", "--interactive/--no-interactive", default=False, help="Prompt for each block.")
@click.pass_context
def txn(ctx: click.Context, args: tuple[str, ...], interactive: bool) -> None:
    """Run a transaction and print its result."""
    if args:
        raise BadArguments("txn command does not accept argument")
    settings = settings_of(ctx)
    printer = settings.printer()
    lines, hint = input_lines(), " (get, put, del)"
    compare = list(map(parse_compare, _block(lines, "compares", interactive)))
    success = list(map(parse_request, _block(lines, "success requests", interactive, hint)))
    failure = list(map(parse_request, _block(lines, "failure requests", interactive, hint)))
    request = pb.TxnRequest(compare=compare, success=success, failure=failure)
    printer.txn(settings.call("TXN", request))
