"""``raftyard console`` and ``raftyard dev``."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from typing import Any

import click

from consensus.cli.common import client_options, connector, timeout_s
from consensus.console.development import DevelopmentGroup
from consensus.console.operations import ConsoleOperations
from consensus.console.server import serving
from consensus.remote.client import Client
from consensus.runtime.serverlog import LEVELS
from consensus.runtime.system.processes import export_commands, on_stop
from consensus.runtime.timeouts import PROPOSE_TIMEOUT_S

_port = click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=0,
    help="The console's port on 127.0.0.1.  [default: any free port]",
)


@click.command()
@_port
@client_options
def console(port: int, **options: Any) -> None:
    """Show a group in the browser: members, problems, charts, log, state and calls.

    The page is served on loopback until Ctrl-C. Whoever has the printed address can use the
    credentials of this command.
    """
    connect = connector(Client, options)

    async def run() -> None:
        async with (
            connect() as client,
            serving(ConsoleOperations(client, timeout_s()).routes, port) as address,
        ):
            click.echo(f"Console: {address}\nCtrl-C stops it.")
            await asyncio.Event().wait()

    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(run())


@click.command()
@click.argument("machine", metavar="MODULE:MACHINE")
@click.argument("application", metavar="[-- COMMAND...]", nargs=-1)
@_port
@click.option(
    "--client-port",
    type=click.IntRange(0, 65533),
    default=0,
    help="The members serve clients on this port and the next two.  [default: any free ports]",
)
@click.option(
    "--engine",
    metavar="[native|pysyncobj|local|MODULE:NAME]",
    default="native",
    show_default=True,
    help="As for `serve`. Only the native engine keeps the data when the source changes.",
)
@click.option(
    "--log-level",
    type=click.Choice(list(LEVELS), case_sensitive=False),
    default="info",
    show_default=True,
    help="The lowest level of the program's records that is shown.",
)
@click.option(
    "--log-format", type=click.Choice(["console", "json"]), default="console", show_default=True
)
def dev(
    machine: str,
    application: tuple[str, ...],
    port: int,
    client_port: int,
    engine: str,
    log_level: str,
    log_format: str,
) -> None:
    """Run three members and the console on this host, for development.

    The members restart together when the source of MODULE:MACHINE changes. COMMAND gets their
    addresses in RAFTYARD_ENDPOINTS. Ctrl-C stops all processes and removes the data.
    """

    async def run(group: DevelopmentGroup) -> None:
        if task := asyncio.current_task():
            on_stop(task.cancel, [signal.SIGTERM])
        async with (
            Client(group.endpoints, operation_timeout_s=PROPOSE_TIMEOUT_S) as client,
            serving(ConsoleOperations(client, PROPOSE_TIMEOUT_S, group).routes, port) as address,
        ):
            members = "three members" if len(group.endpoints) > 1 else "one member"
            click.echo(f"Starting {members} of {machine} with temporary data.")
            await group.start()
            if application:
                group.run_application(application)
            exports = export_commands("RAFTYARD_ENDPOINTS", ",".join(group.endpoints))
            clients = "".join(f"Clients: {export}\n" for export in exports)
            click.echo(
                f"{clients}Console: {address}\nCtrl-C stops the members and removes their data."
            )
            await group.follow_source()

    flags = "--log-level", log_level, "--log-format", log_format
    with (
        contextlib.suppress(KeyboardInterrupt, asyncio.CancelledError),
        DevelopmentGroup(machine, click.echo, client_port, engine, flags) as group,
    ):
        asyncio.run(run(group))
