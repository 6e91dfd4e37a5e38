"""Builds the backups with which the groups begin."""

from __future__ import annotations

import re
import tempfile
from pathlib import Path
from typing import Final

import attrs

from benchmarks.library.switch.shop import MACHINE, Shop, ShopRelease
from consensus import SyncClient, proxy
from consensus.launcher.cluster import Cluster, Program

TIMEOUT_S: Final = 900.0
COMMAND_TIMERS: Final = 2000


@attrs.frozen
class State:
    orders: int
    has_timers: bool

    def __str__(self) -> str:
        return f"{self.orders:,}{' with timers' if self.has_timers else ''}"


def version_of(tree: Path) -> str:
    """Return the release of the packages in a directory."""
    source = (tree / "consensus/__init__.py").read_text()
    return str(re.findall(r'^__version__\b.*"(.+)"', source, re.MULTILINE)[0])


def program_of(tree: Path, environment: dict[str, str]) -> Program:
    """Return the program of a member that runs a release of the shop."""
    return attrs.evolve(Program.serve(MACHINE, tree), ready_path="/readyz", environment=environment)


def provide_backup(directory: Path, tree: Path, release: ShopRelease, state: State) -> Path:
    """Return the backup of a state in ``directory``. One member builds it, unless it exists."""
    timers = "-timers" if state.has_timers else ""
    path = directory / f"{version_of(tree)}-{state.orders}{timers}.backup"
    if path.exists():
        return path
    with tempfile.TemporaryDirectory(dir=directory) as name:
        program = program_of(tree, release.write(Path(name, "release")))
        with Cluster(program, Path(name), 1) as cluster, SyncClient(cluster.endpoints) as client:
            shop = proxy(client, Shop, timeout_s=TIMEOUT_S)
            shop.replace_orders(state.orders)
            for first in range(0, state.orders if state.has_timers else 0, COMMAND_TIMERS):
                shop.set_timers(first, min(first + COMMAND_TIMERS, state.orders), state.orders)
            client.backup(path)
            cluster.kill(cluster.members[0])  # a clean stop would save the state again
    return path
