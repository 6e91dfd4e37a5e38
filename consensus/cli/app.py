"""``raftyard``: serve a state machine and call it.

Flags of ``serve`` that exist in etcd have the same names and meaning.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any, Final

import click
import rich.box
import rich.console
import rich.table
import uvloop

from consensus import __version__
from consensus.cli.common import (
    DEFAULT_CLIENT_URL,
    EXIT_FAILED,
    client_options,
    fail,
    run_with_client,
)
from consensus.cli.members import member
from consensus.client import Client
from consensus.errors import ConfigError, StorageError
from consensus.methods import encode_call
from consensus.node.node import Node
from consensus.runtime import descriptors
from consensus.runtime.logoutput import open_standard_streams
from consensus.runtime.logs import log_to_stdout
from consensus.serve.flags import client_addresses, create_engine, load_certificates
from consensus.serve.loading import cluster_token, load_machine
from consensus.serve.server import serve as serve_node
from consensus.serve.wire import BadRequest
from consensus.types import Consistency

DEFAULT_PEER_URL: Final = "http://localhost:2380"


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__)
def main() -> None:
    """Serve a replicated state machine and call it."""


@main.command()
@click.argument("machine", metavar="MODULE:MACHINE")
@click.option("--name", default="default", show_default=True, help="This member's name.")
@click.option("--data-dir", type=click.Path(path_type=Path), help="Default: NAME.raftyard.")
@click.option("--listen-peer-urls", default=DEFAULT_PEER_URL, show_default=True)
@click.option("--listen-client-urls", default=DEFAULT_CLIENT_URL, show_default=True)
@click.option(
    "--initial-cluster",
    default="",
    help="All members: name=http://host:port,... (or https:// for all)",
)
@click.option(
    "--initial-cluster-state",
    type=click.Choice(["new", "existing"]),
    default="new",
    show_default=True,
    help="existing: join a running group (see `raftyard member add`).",
)
@click.option(
    "--initial-cluster-token",
    metavar="TEXT",
    help="Members with another token are refused.  [default: the name of the machine]",
)
@click.option(
    "--engine",
    type=click.Choice(["native", "pysyncobj", "local"]),
    default="native",
    show_default=True,
    help="pysyncobj does not sync to disk. local is one member in memory.",
)
@click.option("--election-timeout", default=1000, show_default=True, help="Milliseconds.")
@click.option("--heartbeat-interval", default=100, show_default=True, help="Milliseconds.")
@click.option(
    "--snapshot-count", default=10_000, show_default=True, help="Commands between snapshots."
)
@click.option(
    "--peer-password-file", type=click.Path(path_type=Path), help="For --engine pysyncobj."
)
@click.option("--cert-file", metavar="PATH", help="Certificate for https:// client URLs.")
@click.option("--key-file", metavar="PATH", help="Its private key.")
@click.option("--trusted-ca-file", metavar="PATH", help="CA of the clients' certificates.")
@click.option(
    "--client-cert-auth",
    is_flag=True,
    help="Refuse clients without a trusted certificate (implied by --trusted-ca-file).",
)
@click.option("--peer-cert-file", metavar="PATH", help="This member's certificate: https:// peers.")
@click.option("--peer-key-file", metavar="PATH", help="Its private key.")
@click.option("--peer-trusted-ca-file", metavar="PATH", help="CA of the members' certificates.")
@click.option(
    "--peer-client-cert-auth",
    is_flag=True,
    help="Refuse members without a trusted certificate (implied by --peer-trusted-ca-file).",
)
@click.option(
    "--skip-call",
    metavar="NAME",
    multiple=True,
    help="Skip logged calls of this command if the machine does not know it. "
    "Set it on all members.",
)
def serve(machine: str, data_dir: Path | None, **options: Any) -> None:
    """Run one member of a group that replicates a state machine.

    MODULE:MACHINE is a class or function that creates the machine. It is called without arguments,
    or with `directory` if it has that parameter. Clients use HTTP: POST /propose, POST /query, GET
    /status.
    """
    flags = {name.replace("_", "-"): value for name, value in options.items()}
    directory = data_dir or Path(f"{flags['name']}.raftyard")

    async def run() -> str:
        clients, certificates = client_addresses(flags), load_certificates(flags)
        loaded = load_machine(machine, directory / "machine")
        flags["initial-cluster-token"] = flags["initial-cluster-token"] or cluster_token(
            machine, loaded
        )
        engine = create_engine(flags, directory, certificates)
        node = Node(loaded, engine, skip_calls=flags["skip-call"])
        return await serve_node(
            node, clients, {"certificate renewal": certificates.run}, certificates.clients
        )

    open_standard_streams()
    log_to_stdout()
    descriptors.raise_fd_limit()
    try:
        reason = uvloop.run(run())
    except (ConfigError, StorageError) as error:
        fail(error)
    else:
        if reason:
            fail(f"stopped: {reason}")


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
    if isinstance(result, dict) and result.keys() == {"refused"}:
        fail(f"refused: {result['refused']}")
    click.echo(json.dumps(result, ensure_ascii=False))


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
        return await client.query(_encode(method, arguments, raw), consistency, timeout_s)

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
            state = fields.get("error") or fields.get("halted") or "ok"
            table.add_row(endpoint.removeprefix("http://"), *row, state)
        rich.console.Console().print(table)
    if any("error" in fields for fields in found.values()):
        sys.exit(EXIT_FAILED)


main.add_command(member)


if __name__ == "__main__":
    main()
