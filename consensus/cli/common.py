"""Options and error handling of the ``raftyard`` commands that call a served group."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Coroutine
from typing import Any, Final, NoReturn

import click

from consensus.cli.flags import read_secret
from consensus.client import Client
from consensus.errors import ConsensusError, OutcomeUnknown
from consensus.node.node import PROPOSE_TIMEOUT_S

DEFAULT_CLIENT_URL: Final = "http://localhost:2379"
EXIT_FAILED: Final = 1
EXIT_UNKNOWN: Final = 3

_TLS_OPTIONS: Final = {
    "secret-file": "File with the group's secret.  [default: the value of RAFTYARD_SECRET]",
    "key": "Private key of --cert.",
    "cert": "This client's certificate.",
    "cacert": "CA of the members' certificates.",
}


def fail(error: ConsensusError | str, code: int = EXIT_FAILED) -> NoReturn:
    """Print an error in one line and exit."""
    click.echo(f"raftyard: {error}", err=True)
    sys.exit(code)


def client_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add ``--endpoints``, ``--timeout`` and the options of TLS."""
    endpoints = click.option(
        "--endpoints",
        default=DEFAULT_CLIENT_URL,
        show_default=True,
        envvar="RAFTYARD_ENDPOINTS",
        help="Client addresses of some members, separated by commas.",
    )
    timeout = click.option(
        "--timeout", "timeout_s", default=PROPOSE_TIMEOUT_S, show_default=True, help="Seconds."
    )
    for name, text in _TLS_OPTIONS.items():
        function = click.option(
            f"--{name}",
            metavar="PATH",
            envvar=f"RAFTYARD_{name.upper().replace('-', '_')}",
            expose_value=False,
            callback=_keep_in_context,
            help=text,
        )(function)
    return endpoints(timeout(function))


def _keep_in_context(context: click.Context, option: click.Parameter, path: str | None) -> None:
    context.meta.setdefault(__name__, {})[option.name] = path


def run_with_client(endpoints: str, call: Callable[[Client], Coroutine[Any, Any, Any]]) -> Any:
    """Return the result of ``call``; print an error and exit if it fails."""
    files = click.get_current_context().meta[__name__].copy()

    async def run() -> Any:
        path = files.pop("secret_file")
        secret = read_secret(path) if path or not any(files.values()) else None
        async with Client(endpoints, secret=secret, **files) as client:
            return await call(client)

    try:
        return asyncio.run(run())
    except OutcomeUnknown as error:
        fail(f"outcome unknown, it may have been applied: {error}", EXIT_UNKNOWN)
    except ConsensusError as error:
        fail(error)
