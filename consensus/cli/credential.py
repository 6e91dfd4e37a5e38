"""``raftyard credential``: prints a credential for applications."""

from __future__ import annotations

from typing import Literal

import click

from consensus.cli.secret_files import read_secret
from consensus.errors import ConfigError
from consensus.runtime.security.credentials import RIGHTS, create_credential


@click.command()
@click.argument("allow", type=click.Choice(list(RIGHTS)))
@click.option(
    "--secret-file",
    metavar="PATH",
    envvar="RAFTYARD_SECRET_FILE",
    help="File with the group's secret.  [default: the value of RAFTYARD_SECRET]",
)
def credential(allow: Literal["calls", "queries"], secret_file: str | None) -> None:
    """Print a restricted credential for applications.

    Applications use it instead of the group's secret. A `calls` credential allows commands and
    queries, and a `queries` credential is read-only. Neither allows administration, backups,
    reading the log or connecting as a member. The group does not have to be running.
    """
    secret = read_secret(secret_file)
    if secret is None:
        raise ConfigError("give the group's secret with --secret-file or RAFTYARD_SECRET")
    click.echo(create_credential(secret, allow))
