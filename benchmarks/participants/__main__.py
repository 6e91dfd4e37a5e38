"""Prints how the cost grows with the number of members, watchers and lock holders."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.machine import first_line
from benchmarks.common.pages import PAGE, replace_section, root_of, write_chart
from benchmarks.common.peers import etcd_path
from benchmarks.common.processes import GroupFailed
from benchmarks.kvstore.rounds import BenchmarkFailed
from benchmarks.library.clients.servers import forget_other_servers
from benchmarks.participants.failover import measure_failover
from benchmarks.participants.members import measure_leader
from benchmarks.participants.results import chart, tables
from benchmarks.participants.watchers import measure_etcd, measure_library
from consensus import ConsensusError, __version__
from consensus.runtime.system.host import raise_fd_limit

CHART: Final = "docs/images/participants.svg"
ETCD_RELEASE: Final = "3.7"
MEMBERS: Final = (3, 7, 11, 15)
WATCHERS: Final = (10, 100, 1000)
HOLDERS: Final = (250, 500, 750)
COUNT: Final = click.IntRange(min=1)


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--members", type=COUNT, multiple=True, help="Members of a group.")
@click.option("--watchers", type=COUNT, multiple=True, help="Clients that watch one key.")
@click.option("--holders", type=COUNT, multiple=True, help="Lock holders in a failover.")
@click.option("--seconds", type=COUNT, default=10, help="Duration for each number of members.")
@click.option("--changes", type=COUNT, default=11, help="Puts for each number of watchers.")
@click.option(
    "--output",
    type=click.Path(file_okay=False, path_type=Path),
    help=f"Directory for {PAGE} and {CHART}.",
)
def main(
    members: Sequence[int],
    watchers: Sequence[int],
    holders: Sequence[int],
    seconds: int,
    changes: int,
    output: Path | None,
) -> None:
    """Measure the cost of many members, of many watchers next to etcd, and of a failover.

    If you pass --members, --watchers or --holders, only those sizes run. Each can be repeated.
    """
    if not (members or watchers or holders):
        members, watchers, holders = MEMBERS, WATCHERS, HOLDERS
    members, watchers, holders = (sorted(set(sizes)) for sizes in (members, watchers, holders))
    end_on_signals()
    forget_other_servers()
    raise_fd_limit()
    releases = f"Raftyard {__version__}"
    try:
        costs = [measure_leader(size, seconds) for size in members]
        deliveries = measure_library(watchers, changes) if watchers else []
        if watchers and (etcd := etcd_path(ETCD_RELEASE)):
            releases += ", " + first_line(etcd, "--version").replace(" Version:", "")
            deliveries += measure_etcd(etcd, watchers, changes)
        elif watchers:
            click.echo("etcd is not installed (`make bench-setup` tries to): skipped", err=True)
        failovers = [measure_failover(count) for count in holders]
    except (BenchmarkFailed, GroupFailed, ConsensusError, TimeoutError) as error:
        raise click.ClickException(str(error) or "a server did not answer in time") from None
    text = (
        f"`python -m benchmarks.participants --seconds {seconds} --changes {changes}` "
        f"with {releases}.\n\n{tables(costs, deliveries, failovers)}"
    )
    click.echo(text)
    if output is not None:
        if costs and deliveries:
            text = f"![The cost of more members and more watchers](../{CHART})\n\n{text}"
            write_chart(root_of(output) / CHART, chart(costs, deliveries))
        replace_section(root_of(output), "benchmarks.participants", text)


if __name__ == "__main__":
    main()
