"""Measures the longest wait of a client's commands while three members are restarted at once."""

from __future__ import annotations

import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import product
from pathlib import Path
from typing import Final

import attrs
import click

from benchmarks.common.counts import counts
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.releases import RATIO_NOTE, against_option, with_ratio
from benchmarks.common.tables import Sheet
from benchmarks.library.switch.shop import MACHINE, Shop, write_release
from consensus import SyncClient, proxy
from consensus.launcher.cluster import Cluster, Program

RESTART: Final = "stop and start"
SWITCH: Final = "switch"
CHANGED_RECORD: Final = "switch with a further field"
KINDS: Final = (RESTART, SWITCH, CHANGED_RECORD)
TIMEOUT_S: Final = 900.0
ROWS_MAX: Final = 10_000_000
FILL_ROWS: Final = 2000
PAUSE_S: Final = 0.01


class Deployment:
    """A running group, and the program that its members have."""

    def __init__(self, cluster: Cluster, client: SyncClient, releases: Path) -> None:
        self._cluster = cluster
        self._client = client
        self.shop = proxy(client, Shop, timeout_s=TIMEOUT_S)
        self._releases = releases
        self._switches = 0
        self._further_fields = 0

    def measure(self, kind: str) -> float:
        """Return the seconds of the slowest command during one restart of this kind."""
        ended = threading.Event()
        self.shop.fill(0, 1)  # so that the members have a new state to save
        with ThreadPoolExecutor(1) as pool:
            longest_s = pool.submit(self._call_until, ended)
            try:
                self._restart(kind)
                if self.shop.fill(0, 1) != self._switches:
                    raise click.ClickException("the group runs another program than the new one")
            except BaseException:
                self._client.close()  # ends the call that waits
                raise
            finally:
                ended.set()
        self._cluster.wait_ready(TIMEOUT_S)
        return longest_s.result()

    def _call_until(self, ended: threading.Event) -> float:
        longest_s = 0.0
        while not ended.wait(PAUSE_S):
            began_s = time.monotonic()
            self.shop.fill(0, 1)
            longest_s = max(longest_s, time.monotonic() - began_s)
        return longest_s

    def _restart(self, kind: str) -> None:
        cluster = self._cluster
        if kind == CHANGED_RECORD:
            self._further_fields += 1
        if kind != RESTART:
            self._switches += 1
            release = self._releases / str(self._switches)
            label = write_release(release, self._switches, self._further_fields)
            environment = {"PYTHONPATH": str(release)}
            cluster.program = attrs.evolve(cluster.program, environment=environment)
            self._client.begin_switch(label, TIMEOUT_S)
        processes = [member.process for member in cluster.members if member.process]
        for process in processes:
            process.terminate()
        for process in processes:
            process.wait(TIMEOUT_S)
        for member in cluster.members:
            cluster.launch(member)


@contextmanager
def deployed(tree: Path, rows: int, has_timers: bool) -> Iterator[Deployment]:
    """Run a group with so many rows, with the packages in a directory."""
    with ExitStack() as running:
        directory = Path(running.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-")))
        write_release(directory / "0", number=0, further_fields=0)
        environment = {"PYTHONPATH": str(directory / "0")}
        program = Program.serve(MACHINE, tree)
        program = attrs.evolve(program, ready_path="/readyz", environment=environment)
        cluster = running.enter_context(Cluster(program, directory))
        client = running.enter_context(SyncClient(cluster.endpoints))
        deployment = Deployment(cluster, client, directory)
        for first in range(0, rows, FILL_ROWS):
            end = min(first + FILL_ROWS, rows)
            deployment.shop.fill(first, end)
            if has_timers:
                deployment.shop.set_timers(first, end)
        yield deployment


def measure(
    trees: Sequence[Path], kinds: Sequence[str], rows: int, rounds: int, has_timers: bool
) -> list[str]:
    """Return the median wait of each kind of restart. The groups of the releases take turns."""
    waits_s: dict[str, list[list[float]]] = {kind: [[] for _ in trees] for kind in kinds}
    with ExitStack() as running:
        deployments = [running.enter_context(deployed(tree, rows, has_timers)) for tree in trees]
        for _, kind, (place, deployment) in product(range(rounds), kinds, enumerate(deployments)):
            wait_s = deployment.measure(kind)
            waits_s[kind][place].append(wait_s)
            click.echo(f"{trees[place].name}, {rows:,} rows, {kind}: {wait_s:.2f} s", err=True)
    return [with_ratio("{:.1f} s", *waits_s[kind]) for kind in kinds]


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option(
    "--rows",
    callback=partial(counts, count_max=ROWS_MAX),
    default="1000,100000,1000000",
    help="Rows of the table.",
)
@click.option("--timers", "has_timers", is_flag=True, help="Give each row a pending timer.")
@click.option("--rounds", type=click.IntRange(min=1), default=3)
@click.option("--kind", "kinds", type=click.Choice(KINDS), multiple=True, default=KINDS)
@against_option
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(
    rows: Sequence[int],
    has_timers: bool,
    rounds: int,
    kinds: Sequence[str],
    trees: Sequence[Path],
    markdown: bool,
) -> None:
    """Measure how long commands wait during a switch, and during a clean stop and start."""
    end_on_signals()
    suffix = " with timers" if has_timers else ""
    lines = [
        (f"{count:,}{suffix}", *measure(trees, kinds, count, rounds, has_timers)) for count in rows
    ]
    about = f"The longest wait of a command; medians of {rounds} rounds with three members"
    about += RATIO_NOTE if len(trees) > 1 else ""
    Sheet(("rows", *kinds), tuple(lines), 1).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
