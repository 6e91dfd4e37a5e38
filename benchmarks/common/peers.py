"""The releases of etcd that kvstore is measured against."""

from __future__ import annotations

import shutil
import signal
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import click
from rich.console import Console

from kvstore.launcher import Program

SETUP_BIN: Final = Path(__file__).resolve().parents[2] / ".setup" / "bin"
DIRECTORIES: Final = {"3.7": SETUP_BIN / "etcd-3.7", "3.4": None}
"""Where ``make setup`` installs each release; None is PATH."""

etcd_option = click.option(
    "--etcd",
    "releases",
    type=click.Choice(list(DIRECTORIES)),
    multiple=True,
    default=list(DIRECTORIES),
    help="Release of etcd; 3.4 is the one on PATH.",
)


def etcd_path(release: str) -> str | None:
    """Return the program of a release, if it is installed."""
    return shutil.which("etcd", path=DIRECTORIES[release])


def etcd_programs(releases: Iterable[str], console: Console) -> list[Program]:
    """Return the installed ones of some releases, and report the others."""
    found = []
    for release in dict.fromkeys(releases):
        path = etcd_path(release)
        if path is None:
            console.print(f"etcd {release} is not installed (`make setup` tries to): skipped")
        else:
            found.append(Program(f"etcd-{release}", (path,), ends_with=signal.SIGKILL))
    return found
