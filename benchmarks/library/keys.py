"""Measures the memory that idempotency keys add to one member. It needs Linux.

The calls are sent as fast as possible, so their keys expire only if that takes over ten minutes.
Each phase has a process of its own, because the system reports one peak for each process.
"""

from __future__ import annotations

import multiprocessing
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

import click

from benchmarks.common.tables import Sheet
from consensus import Node, Replica, with_options
from consensus.errors import OutcomeUnknown
from consensus.launcher.ports import free_addresses
from consensus.services.deduplication import headers
from consensus.services.deduplication.digests import GENERATION_KEYS
from statemachines import Counter, Database

CALLS: Final = 600 * 3000 + GENERATION_KEYS
"""The most keys that 3,000 calls a second leave, just before the oldest generation expires."""
BATCH: Final = 200
TIMEOUT_S: Final = 60.0
KINDS: Final = ("memory", "sqlite")
COLUMNS: Final = ("machines", "calls, MiB", "restart after a crash, MiB", "restart, MiB")


def peak_mib() -> int:
    return int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0]) // 1024


def run_member(directory: str, address: str, kind: str, calls: int) -> int:
    """Return how far the peak has grown. After ``calls``, the member is left running."""
    replica = Replica(address, directory=directory, timeout_s=TIMEOUT_S)
    counter = replica.replicate(Counter())
    if kind == "sqlite":
        replica.replicate(Database())
    call = b"Counter " + Counter.encode("add", amount=1)

    async def fill(node: Node) -> None:
        for first in range(0, calls, BATCH):
            batch = [headers.keyed(f"key {key}", call) for key in range(first, first + BATCH)]
            await node.propose_batch(batch, TIMEOUT_S, _is_one_request=True)

    before_mib = peak_mib()
    replica.start()
    count = counter.add(0)
    if calls:
        replica._run(fill)
        count += calls
    with suppress(OutcomeUnknown):
        with_options(counter, idempotency_key="key 0").add(1)
    if counter.add(0) != count:
        raise click.ClickException("a call was rejected, or applied again")
    if not calls:
        replica.save_snapshot()
        replica.stop()
    return peak_mib() - before_mib


def measure(kind: str, calls: int) -> list[str]:
    """Return the growth during the calls, a restart after a crash, and an ordinary restart."""
    (address,), figures = free_addresses(1), []
    with tempfile.TemporaryDirectory(prefix="raftyard-") as directory:
        for count in calls, 0, 0:
            with multiprocessing.get_context("spawn").Pool(1) as pool:  # its end kills the member
                figures.append(str(pool.apply(run_member, (directory, address, kind, count))))
    return figures


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--calls", type=click.IntRange(BATCH), default=CALLS)
@click.option("--machines", "kinds", type=click.Choice(KINDS), multiple=True, default=KINDS)
@click.option("--markdown", is_flag=True, help="Print the table as Markdown.")
def main(calls: int, kinds: tuple[str, ...], markdown: bool) -> None:
    """Print how far the peak memory of a member grows with a counter's keyed calls."""
    rows = tuple((kind, *measure(kind, calls - calls % BATCH)) for kind in kinds)
    Sheet(COLUMNS, rows, 1).show(f"{calls:,} calls with keys", markdown=markdown)


if __name__ == "__main__":
    main()
