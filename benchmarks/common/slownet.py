"""Adds a network delay to the connections of any program. See ``slownet.c``."""

from __future__ import annotations

import os
import subprocess
import sys
from typing import Final

import click

from benchmarks.common.programs import compiled

DELAYED_HOST: Final = "127.0.0.2"
_VARIABLE: Final = "BENCHMARK_IN_SLOWNET"


def restart_with_network_delay(delay_ms: float) -> None:
    """Run this program again in a namespace with ``DELAYED_HOST``; return if it runs there.

    Raises:
        ClickException: this host cannot create the namespace.
    """
    if os.environ.pop(_VARIABLE, None):
        return
    prefix = [str(compiled("slownet")), str(round(delay_ms * 1000))]
    if os.geteuid():
        prefix = ["unshare", "--map-current-user", "--keep-caps", *prefix]
    trial = subprocess.run([*prefix, "true"], capture_output=True, text=True)
    if trial.returncode:
        raise click.ClickException(f"no network delay is possible: {trial.stderr.strip()}")
    command = [*prefix, sys.executable, *sys.orig_argv[1:]]
    os.execvpe(command[0], command, os.environ | {_VARIABLE: "1"})
