"""Measures the CPU time of bulk SQL at two sizes, next to sqlite3 and PostgreSQL.

Raftyard and PostgreSQL each have one server. All systems take turns for each measurement. The
benchmark fails if a table then has the wrong number of rows. It needs Linux and Django.
"""

from __future__ import annotations

import shutil
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

import click

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.machine import ROOT
from benchmarks.common.processes import GroupFailed, MemberProcess
from benchmarks.common.tables import NOTHING, Sheet
from benchmarks.library.clients.modes import Mode
from benchmarks.library.clients.servers import (
    SEARCH_PATH,
    Postgres,
    Servers,
    Sql,
    forget_other_servers,
)
from benchmarks.library.clients.sessions import postgres_settings
from benchmarks.library.sqlite.spread import spread

LOADS: Final = {
    "script": ("script, inserts", 10_000),
    "shell": ("shell, inserts", 10_000),
    "executemany": ("`executemany`, rows", 100_000),
    "bulk_create": ("Django's `bulk_create`, rows", 20_000),
    "fetchall": ("`fetchall`, rows", 100_000),
    "iterdump": ("`iterdump`, rows", 100_000),
    "write_values": ("commits of 1 MB", 20),
    "read_values": ("reads of 1 MB", 20),
    "single_inserts": ("single inserts", 500),
    "single_reads": ("single reads by key", 1_000),
    "transactions": ("transactions of five statements", 200),
}
"""The methods of ``loads.Client``, with their titles and their larger sizes."""
OURS, OTHER = "Raftyard", "other release"
TIMEOUT_S: Final = 300.0


class Cost(NamedTuple):
    """CPU seconds."""

    client: float
    server: float


class System(NamedTuple):
    name: str
    client: MemberProcess
    servers: Servers | None

    def measure(self, load: str, size: int) -> Cost:
        self.client.ask(load, TIMEOUT_S, size=size)
        before_s = self._server_s()
        cost = Cost(self.client.ask("run", TIMEOUT_S)["cpu_s"], self._server_s() - before_s)
        if (rows := self.client.ask("count", TIMEOUT_S)["rows"]) != size:
            raise GroupFailed(f"{self.name} has {rows} rows after {load}, instead of {size}")
        return cost

    def _server_s(self) -> float:
        return sum(self.servers.cpu_s()) if self.servers else 0.0


def start(name: str, kind: type[Servers] | None, tree: Path, stack: ExitStack) -> System:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sqlite-benchmark-")))
    servers, system, target = None, "sqlite3", "plain.sqlite"
    if kind is not None:
        servers = kind(directory, Mode(), 1, tree)
        stack.callback(servers.stop)
        servers.start()
        system, target = "Raftyard", f"raftyard://{servers.host}:{servers.ports[0]}"
        if kind is Postgres:
            system, target = "PostgreSQL", postgres_settings(servers.endpoint)
    variables = f"PYTHONPATH={tree}", f"PATH={SEARCH_PATH}", f"HOME={directory}"
    program = sys.executable, "-P", str(Path(__file__).with_name("loads.py"))
    command = "env", *variables, *program, system, target, str(directory)
    client = MemberProcess(command, directory / "client.log")
    stack.callback(client.stop)
    return System(name, client, servers)


def turns(
    systems: Sequence[System], load: str, sizes: Sequence[int], rounds: int
) -> Iterator[tuple[System, int]]:
    """Yield the measurements of a load in their order, after a first run that is not measured."""
    if load == "shell" and not shutil.which("sqlite3"):
        systems = [each for each in systems if each.servers]
    for system in systems:
        system.measure(load, 2)
    for number in range(rounds):
        for size in sizes:
            yield from ((each, size) for each in (systems[::-1] if number % 2 else systems))


def cells(costs: dict[str, list[Cost]], names: Sequence[str]) -> Iterator[str]:
    """Yield the client's and the member's time, the sums of all systems, and the gain."""
    for part in zip(*costs[OURS], strict=True):
        yield f"{1000 * median(part):,.1f}"
    for name in names:
        yield f"{1000 * median(map(sum, costs[name])):,.1f}" if costs[name] else NOTHING
    if OTHER in names:
        pairs = zip(costs[OTHER], costs[OURS], strict=True)
        yield spread([sum(theirs) / sum(ours) for theirs, ours in pairs], ".2f")


@click.command(
    help=__doc__, context_settings={"help_option_names": ["-h", "--help"], "show_default": True}
)
@click.option(
    "--load", "loads", type=click.Choice([*LOADS]), multiple=True, help="Measure only this load."
)
@click.option("--rounds", type=click.IntRange(min=1), default=3)
@click.option("--scale", type=click.FloatRange(0, 1, min_open=True), default=1.0, help="Of sizes.")
@click.option(
    "--against",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    help="A directory with the packages of another release, for both its client and its member.",
)
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(
    loads: Sequence[str], rounds: int, scale: float, against: Path | None, markdown: bool
) -> None:
    if against and not (against / "statemachines").is_dir():
        raise click.BadParameter(f"{against} has no package statemachines", param_hint="--against")
    end_on_signals()
    forget_other_servers()
    kinds: list[tuple[str, type[Servers] | None, Path]] = [
        (OURS, Sql, ROOT),
        ("sqlite3", None, ROOT),
    ]
    if Postgres.is_installed():
        kinds.append((Postgres.release(), Postgres, ROOT))
    else:
        click.echo("PostgreSQL is not installed (`make bench-setup` tries to): skipped", err=True)
    if against:
        kinds.append((OTHER, Sql, against))
    names, rows = [name for name, _, _ in kinds], []
    try:
        with ExitStack() as stack:
            systems = [start(*kind, stack) for kind in kinds]
            for load in loads or LOADS:
                title, large = LOADS[load]
                small = max(2, round(large * scale / 10))
                costs: dict[int, dict[str, list[Cost]]] = defaultdict(lambda: defaultdict(list))
                for system, size in turns(systems, load, (small, 10 * small), rounds):
                    costs[size][system.name].append(system.measure(load, size))
                rows += [(title, f"{size:,}", *cells(each, names)) for size, each in costs.items()]
    except GroupFailed as error:
        raise click.ClickException(str(error)) from None
    gain = [f"{OTHER} ÷ {OURS}"] if against else []
    Sheet(("load", "size", "client", "member", *names, *gain), tuple(rows), 1, ()).show(
        f"CPU time of client and server in ms, median of {rounds} rounds", markdown=markdown
    )


if __name__ == "__main__":
    main()
