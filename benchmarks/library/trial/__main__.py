"""Measures one member's start into an open switch, with and without the trial. It needs Linux."""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Final

import attrs
import click

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.tables import Sheet
from benchmarks.library.switch.shop import MACHINE, Shop, ShopRelease, label_of
from benchmarks.library.trial.programs import ROWS_PER_MB, OnDisk
from consensus import SyncClient, proxy
from consensus.launcher.cluster import Cluster, Program

TIMEOUT_S: Final = 900.0
FILL_ROWS: Final = 5000
SAMPLE_S: Final = 0.05
MB: Final = 1_000_000
COLUMNS: Final = ("state", "trial", "wait, s", "CPU, s", "peak memory, MB", "further disk, MB")

Machine = type[Shop] | type[OnDisk]


@attrs.frozen
class Release:
    """The label of a program, and the environment in which a member runs it."""

    label: str
    environment: dict[str, str]


def shop_release(directory: Path, number: int) -> Release:
    """Write a release of the shop. The second one has a migration."""
    environment = ShopRelease(number=number, version=number).write(directory / str(number))
    return Release(label_of(environment), environment)


def database_release(directory: Path, number: int) -> Release:
    """Return a release of ``OnDisk``. The second one has a migration."""
    return Release(f"v{number}", {"TRIAL_LABEL": f"v{number}"})


def directory_bytes(directory: Path) -> int:
    """Return the size of all files, some of which a running member may delete."""
    size = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                size += Path(parent, name).stat().st_size
    return size


def usage_of(pid: int) -> tuple[float, int]:
    """Return the CPU seconds of a process, and the most bytes that it has had in memory."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    cpu_s = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    peak_kib = Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]
    return cpu_s, int(peak_kib) * 1024


def measure_start(cluster: Cluster, machine: Machine) -> tuple[str, ...]:
    """Start the member, and return its figures up to the end of its first command."""
    (member,) = cluster.members
    sizes = [directory_bytes(member.data)]
    began_s = time.monotonic()
    cluster.launch(member)
    with ThreadPoolExecutor(1) as pool, SyncClient(cluster.endpoints) as client:
        orders = proxy(client, machine, timeout_s=TIMEOUT_S)
        called = pool.submit(orders.fill, 0, 0)
        while member.running and wait([called], SAMPLE_S).not_done:
            sizes.append(directory_bytes(member.data))
        wait_s = time.monotonic() - began_s
        if member.process is None or not member.running:
            raise click.ClickException("the member has ended")
        called.result()
        if not orders.is_migrated():
            raise click.ClickException("the member has not migrated the rows")
    cpu_s, memory_bytes = usage_of(member.process.pid)
    cluster.kill(member)
    disk_bytes = max(sizes) - sizes[0]
    return f"{wait_s:.1f}", f"{cpu_s:.1f}", f"{memory_bytes / MB:,.0f}", f"{disk_bytes / MB:,.0f}"


def measure(
    machine: Machine, name: str, release: Callable[[Path, int], Release], rows: int
) -> Iterator[tuple[str, ...]]:
    """Yield the figures without and with a trial, for copies of one data directory."""
    with contextlib.ExitStack() as running:
        directory = Path(running.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-")))
        previous, new = release(directory, 1), release(directory, 2)
        program = Program.serve(name)
        program = attrs.evolve(program, ready_path="/readyz", environment=previous.environment)
        cluster = running.enter_context(Cluster(program, directory, size=1))
        with SyncClient(cluster.endpoints) as client:
            orders = proxy(client, machine, timeout_s=TIMEOUT_S)
            for first in range(0, rows, FILL_ROWS):
                orders.fill(first, min(first + FILL_ROWS, rows))
            client.begin_switch(new.label, TIMEOUT_S)
        cluster.stop()
        (member,) = cluster.members
        begun = member.data.rename(directory / "begun")
        cluster.program = attrs.evolve(program, environment=new.environment)
        for trial, timeout_s in (("omitted", 0), ("run", TIMEOUT_S)):
            shutil.copytree(begun, member.data)
            for file in filter(Path.is_file, member.data.rglob("*")):
                with file.open("r+b") as copy:  # otherwise the member's syncs would write it
                    os.fsync(copy)
            member.flags = ("--trial-timeout", str(timeout_s))
            yield trial, *measure_start(cluster, machine)
            shutil.rmtree(member.data)


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--rows", type=click.IntRange(min=1), default=100_000, help="Orders of the shop.")
@click.option("--megabytes", type=click.IntRange(min=1), default=1000, help="Of the database.")
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(rows: int, megabytes: int, markdown: bool) -> None:
    """Measure the time, memory and disk of a switch whose migration changes each row."""
    end_on_signals()
    in_memory = measure(Shop, MACHINE, shop_release, rows)
    lines = [(f"the shop, {rows:,} orders", *line) for line in in_memory]
    name = f"{OnDisk.__module__}:{OnDisk.__name__}"
    on_disk = measure(OnDisk, name, database_release, megabytes * ROWS_PER_MB)
    lines += [(f"SQLite, {megabytes:,} MB", *line) for line in on_disk]
    about = "One member, from the start of its process to the end of its first command"
    Sheet(COLUMNS, tuple(lines), 2).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
