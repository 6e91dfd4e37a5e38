"""How long writes stop when the leader fails or leaves: a Replica, kvstore and etcd.

A prober sends a write to every member every 10 ms. The programs take turns, and each trial has its
own cluster. A trial measures each of ``EVENTS``.

    python -m benchmarks.failover --trials 50
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import tempfile
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final

import attrs
import click
import grpc
from rich.console import Console
from rich.table import Table

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.machine import ROOT
from benchmarks.common.peers import etcd_programs
from benchmarks.kvstore.probers import EtcdProber, LibraryProber, Prober
from consensus.launcher.cluster import Cluster
from kvstore.launcher import Program

TRANSFER_ATTEMPTS: Final = 3


@attrs.frozen
class Contender:
    """A program with the timing that it runs with."""

    name: str
    program: Program
    election_timeout_ms: int
    prober: type[EtcdProber | LibraryProber] = EtcdProber

    @property
    def flags(self) -> tuple[str, ...]:
        """The flags that set the timing; the heartbeat is a tenth of the election timeout."""
        return (
            *("--election-timeout", str(self.election_timeout_ms)),
            *("--heartbeat-interval", str(self.election_timeout_ms // 10)),
        )


async def fail(how: signal.Signals, cluster: Cluster, prober: Prober, leader: int) -> float:
    """Return the seconds from a signal to the leader until a later write is acknowledged.

    After SIGSTOP, the leader's connections stay open, as they do when its host loses power.
    """
    process = cluster.members[leader].process
    assert process is not None
    os.killpg(process.pid, how)
    began = time.monotonic()
    try:
        return await prober.first_since(began) - began
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        await asyncio.to_thread(process.wait)


async def shut_down(cluster: Cluster, prober: Prober, leader: int) -> float:
    """Return the longest pause after SIGTERM. The leader may still serve for a while after it."""
    began = time.monotonic()
    await asyncio.to_thread(cluster.kill, cluster.members[leader], signal.SIGTERM)
    return prober.longest_gap(began, await prober.first_since(time.monotonic()))


async def transfer(cluster: Cluster, prober: Prober, leader: int) -> float:
    """Return the longest pause in a transfer. etcd responds long after writes have resumed."""
    for attempts_left in reversed(range(TRANSFER_ATTEMPTS)):
        began = time.monotonic()
        try:
            await prober.transfer(leader)
            break
        except grpc.aio.AioRpcError as error:  # a member has paused for an election timeout
            if not attempts_left:
                raise
            click.echo(f"repeating a transfer: {error.details()}", err=True)
            leader = await prober.settle()
    return prober.longest_gap(began, await prober.first_since(time.monotonic()))


EVENTS: Final[dict[str, Callable[[Cluster, Prober, int], Awaitable[float]]]] = {
    "kill": partial(fail, signal.SIGKILL),
    "silent": partial(fail, signal.SIGSTOP),
    "shutdown": shut_down,
    "transfer": transfer,
}


async def run_trial(contender: Contender, directory: Path) -> dict[str, float]:
    """Return the seconds for each event. All three members run before each of them."""
    cluster = Cluster(contender.program, directory, flags=contender.flags)
    seconds = {}
    try:
        for name, event in EVENTS.items():
            for member in cluster.members:
                if not member.running:
                    cluster.launch(member)
            await asyncio.to_thread(cluster.wait_ready)
            async with contender.prober(cluster.endpoints) as prober:
                seconds[name] = await event(cluster, prober, await prober.settle())
    finally:
        await asyncio.to_thread(cluster.stop)
    return seconds


async def run(
    contenders: Sequence[Contender], trials: int, directory: Path, console: Console
) -> dict[str, dict[str, list[float]]]:
    """Run every trial, the contenders in turn; return seconds by contender and event."""
    found: dict[str, dict[str, list[float]]] = {
        each.name: {event: [] for event in EVENTS} for each in contenders
    }
    for trial in range(trials):
        for each in contenders if trial % 2 == 0 else reversed(contenders):
            # One cluster at a time: an idle one beside it would still use the machine.
            measured = await run_trial(each, directory / f"{each.name}-{trial}")
            for event, seconds in measured.items():
                found[each.name][event].append(seconds)
        console.print(f"trial {trial + 1} of {trials}", end="\r")
    return found


def table_of(found: dict[str, dict[str, list[float]]]) -> Table:
    """Return medians and extremes, in milliseconds."""
    table = Table(title="writes stop for (ms)")
    for title in ("program", "after", "trials", "median", "shortest", "longest"):
        table.add_column(title, justify="left" if title in ("program", "after") else "right")
    for name, kinds in found.items():
        for kind, seconds in kinds.items():
            figures = (median(seconds), min(seconds), max(seconds))
            table.add_row(
                name, kind, str(len(seconds)), *(f"{1000 * each:.0f}" for each in figures)
            )
    return table


@click.command(help=(__doc__ or "").partition("\n\n")[0])
@click.option("--trials", default=50, show_default=True, type=click.IntRange(min=1))
@click.option(
    "--json", "json_path", type=click.Path(path_type=Path), help="Write all figures here."
)
@click.option("--etcd/--no-etcd", default=True, show_default=True, help="Run etcd beside kvstore.")
def main(trials: int, json_path: Path | None, etcd: bool) -> None:
    """Measure how long writes stop after the leader fails or leaves."""
    end_on_signals()
    console = Console()
    # ``fail`` signals a process group, so each member needs its own.
    replica = attrs.evolve(Program.serve("statemachines:Counter", ROOT), own_session=True)
    contenders = [
        Contender("Replica 1000 ms", replica, 1000, LibraryProber),
        Contender("kvstore 150 ms", Program.kvstore("native"), 150),
        Contender("kvstore 1000 ms", Program.kvstore("native"), 1000),
    ]
    if etcd:
        contenders += [
            Contender("etcd 1000 ms", it, 1000) for it in etcd_programs(["3.7"], console)
        ]
    with tempfile.TemporaryDirectory(prefix="failover-") as directory:
        found = asyncio.run(run(contenders, trials, Path(directory), console))
    console.print(table_of(found))
    if json_path is not None:
        json_path.write_text(json.dumps(found, indent=1))


if __name__ == "__main__":
    main()
