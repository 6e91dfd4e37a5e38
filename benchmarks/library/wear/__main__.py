"""Prints the bytes that one server of an aged group writes to its block device in a day."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from signal import SIGKILL
from typing import Final

import click

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.machine import first_line
from benchmarks.common.pages import PAGE, replace_section, root_of
from benchmarks.common.peers import etcd_path
from benchmarks.common.processes import GroupFailed
from benchmarks.common.tables import NOTHING, Sheet
from benchmarks.kvstore.rounds import BenchmarkFailed
from benchmarks.library.clients.servers import Postgres, forget_other_servers
from benchmarks.library.wear import systems
from benchmarks.library.wear.device import own_device
from benchmarks.library.wear.measurement import Writes, measure
from consensus import ConsensusError, __version__
from kvstore.launcher import Program

SYSTEMS: Final = ("memory", "sqlite", "sqlite-full", "kvstore", "etcd", "postgresql")
SETTLE_S: Final = 10
"""Servers finish storing the initial rows in the background."""
GB_PER_DAY: Final = 86_400 / 1e9

Start = Callable[[Path, int], AbstractContextManager[systems.Servers]]


def find_system(system: str) -> tuple[str, Start] | None:
    """Return the title of a system, and a function that starts it; None if it is not installed."""
    match system:
        case "memory":
            return "a `Table`, aged", partial(systems.library, "memory", systems.AGED)
        case "sqlite":
            return "SQLite, aged", partial(systems.library, "sqlite", systems.AGED)
        case "sqlite-full":
            return "SQLite, full limits", partial(systems.library, "sqlite", systems.FULL)
        case "kvstore":
            return "kvstore", partial(systems.store, Program.kvstore())
        case "etcd" if etcd := etcd_path("3.7"):
            title = first_line(etcd, "--version").replace(" Version:", "")
            return title, partial(systems.store, Program("etcd", (etcd,), ends_with=SIGKILL))
        case "postgresql" if Postgres.is_installed():
            return Postgres.release(), systems.postgres
    return None


def cell(writes: Writes) -> str:
    measured = f"{writes.measured * GB_PER_DAY:.1f}"
    if writes.checkpoints is None:
        return measured
    return f"{measured} + {writes.checkpoints * GB_PER_DAY:.1f}"


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--system", "chosen", type=click.Choice(SYSTEMS), multiple=True, default=SYSTEMS)
@click.option(
    "--rate",
    "rates",
    type=click.IntRange(min=0),
    multiple=True,
    default=(0, 2, 50),
    help="Commands a second, besides one held lock.",
)
@click.option("--seconds", type=click.IntRange(min=1), default=60, help="Duration of each rate.")
@click.option("--rows", type=click.IntRange(min=1), default=100_000, help="Rows of 1,000 bytes.")
@click.option(
    "--directory",
    type=click.Path(exists=True, file_okay=False, writable=True, resolve_path=True, path_type=Path),
    help="On a device that nothing else writes to. The default is a loop device, which needs root.",
)
@click.option(
    "--output", type=click.Path(file_okay=False, path_type=Path), help=f"Directory for {PAGE}."
)
def main(
    chosen: Sequence[str],
    rates: Sequence[int],
    seconds: int,
    rows: int,
    directory: Path | None,
    output: Path | None,
) -> None:
    """Measure the GB a day that reach the disk of one server, next to etcd and PostgreSQL."""
    end_on_signals()
    forget_other_servers()
    lines = []
    for system in dict.fromkeys(chosen):
        if (found := find_system(system)) is None:
            click.echo(
                f"{system} is not installed (`make bench-setup` tries to): skipped", err=True
            )
            continue
        title, start = found
        try:
            with own_device(directory) as device, start(device, rows) as servers:
                time.sleep(min(seconds, SETTLE_S))
                writes = [measure(servers, device, rows, rate, seconds) for rate in rates]
        except (BenchmarkFailed, GroupFailed, ConsensusError, TimeoutError) as error:
            raise click.ClickException(str(error) or "a server did not answer in time") from None
        size = writes[-1].checkpoint_bytes
        lines.append((title, *map(cell, writes), f"{size / 1e6:.0f}" if size else NOTHING))
        click.echo(" | ".join(lines[-1]), err=True)
    loads = (f"{rate} commands a second" if rate else "one held lock" for rate in rates)
    sheet = Sheet(("GB a day", *loads, "checkpoint, MB"), tuple(lines), texts=1)
    command = f"python -m benchmarks.wear --seconds {seconds} --rows {rows}"
    text = f"`{command}` with Raftyard {__version__}.\n\n{sheet.markdown()}"
    click.echo(text)
    if output is not None:
        replace_section(root_of(output), "benchmarks.wear", text)


if __name__ == "__main__":
    main()
