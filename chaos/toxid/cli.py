"""``chaos toxid``: runs the proxy server."""

from __future__ import annotations

import asyncio
import signal
import socket
from typing import Final

import click

from chaos.toxid.api import application
from chaos.toxid.registry import Registry
from consensus.runtime.net.http1 import Http1Server

STOP_TIMEOUT_S: Final = 1.0


@click.command()
@click.option("--host", default="127.0.0.1", show_default=True, help="Address of the HTTP API.")
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=8474,
    show_default=True,
    help="Port of the HTTP API; 0 for any free port.",
)
@click.option("--seed", default=0, show_default=True, help="Makes all random choices repeatable.")
def toxid(host: str, port: int, seed: int) -> None:
    """Run a proxy server with Toxiproxy's HTTP API until Ctrl-C."""
    try:
        bound = socket.create_server((host, port))
    except OSError as error:
        raise click.ClickException(
            f"cannot listen on {host}:{port}: {error}. Choose another with --port."
        ) from error
    asyncio.run(_serve(bound, seed))


async def _serve(bound: socket.socket, seed: int) -> None:
    """Serve the API until SIGINT or SIGTERM."""
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    registry = Registry(seed)
    server = Http1Server(application(registry), [bound])
    await server.start()
    host, port = bound.getsockname()[:2]
    click.echo(f"toxid: Toxiproxy's API on http://{host}:{port} (seed {seed})")
    await stop.wait()
    registry.close()
    await server.stop(STOP_TIMEOUT_S)
