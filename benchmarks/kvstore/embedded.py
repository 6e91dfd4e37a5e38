"""Measures the start and the rate of an embedded member: ``python -m benchmarks.kvstore.embedded``.

A start lasts until an empty store has acknowledged a put. etcd runs with its defaults, and with a
short election timeout, because a new etcd waits for an election. The rates are those of one member
under load from another process. The systems take turns in each round.
"""

from __future__ import annotations

import http.client
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

import click
from rich.console import Console

from benchmarks.common.figures import cpu_seconds, median
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.peers import etcd_programs
from benchmarks.common.processes import running
from benchmarks.common.tables import Sheet, number
from benchmarks.kvstore.rounds import BenchmarkFailed, Client, in_turn
from benchmarks.kvstore.workers import CALLERS, measure, with_workers
from consensus.launcher.cluster import Cluster
from kvstore.embed import EmbeddedMember
from kvstore.launcher import Program

HOST_PROGRAM: Final = Path(__file__).with_name("embedded_host.py")
EMBEDDED: Final = Program("kvstore-embedded", (sys.executable, "-P", str(HOST_PROGRAM)))
SHORT_ELECTION: Final = ("--heartbeat-interval=2", "--election-timeout=10")
START_TIMEOUT_S: Final = 30.0
POLL_S: Final = 0.002

Start = tuple[float, float]
"""The elapsed seconds and the CPU seconds of a start."""


def first_put(address: str) -> None:
    """Return when the JSON gateway at "host:port" has acknowledged a put."""
    deadline_s = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline_s:
        connection = http.client.HTTPConnection(address, timeout=START_TIMEOUT_S)
        with closing(connection), suppress(OSError, http.client.HTTPException):
            connection.request("POST", "/v3/kv/put", '{"key": "YQ=="}')
            if connection.getresponse().status == http.client.OK:
                return
        time.sleep(POLL_S)
    raise BenchmarkFailed(f"{address} acknowledged no put in {START_TIMEOUT_S:g} s")


def start_embedded() -> Start:
    """Measure the start of an empty store in this process."""
    began_s = time.perf_counter()
    cpu_before_s = time.process_time()
    with EmbeddedMember() as member:
        first_put(f"{member.host}:{member.port}")
        return time.perf_counter() - began_s, time.process_time() - cpu_before_s


def start_process(program: Program, flags: Sequence[str] = ()) -> Start:
    """Measure the start of an empty store in a new process."""
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(program, Path(directory), size=1, flags=flags)
        (member,) = cluster.members
        began_s = time.perf_counter()
        with running(cluster.command(member)) as process:
            first_put(member.client)
            return time.perf_counter() - began_s, cpu_seconds([process.pid])


def compare_starts(rounds: int) -> Sheet:
    """Return the median and the longest start of each system."""
    systems: dict[str, Callable[[], Start]] = {EMBEDDED.name: start_embedded}
    systems["kvstore"] = partial(start_process, with_workers(0))
    for etcd in etcd_programs(("3.7", "3.4"), Console(stderr=True)):
        systems[etcd.name] = partial(start_process, etcd)
        systems[f"{etcd.name}, election in 10 ms"] = partial(start_process, etcd, SHORT_ELECTION)
    start_embedded()  # The first start of a process also imports modules.
    starts: dict[str, list[Start]] = {name: [] for name in systems}
    for turn in range(1, rounds + 1):
        for name in in_turn(list(systems), turn):
            starts[name].append(systems[name]())
    rows = []
    for name, samples in starts.items():
        elapsed_s, cpu_s = zip(*samples, strict=True)
        figures_s = (median(elapsed_s), max(elapsed_s), median(cpu_s))
        rows.append((name, *(number(1000 * figure_s, ",.0f") for figure_s in figures_s)))
    return Sheet(("system", "ms", "longest, ms", "CPU ms"), tuple(rows), 1)


def compare_rates(client: Client, rounds: int, seconds: float) -> Sheet:
    """Return the rates of an embedded member and of the command."""
    command = with_workers(0)
    rates: dict[tuple[str, str], list[float]] = defaultdict(list)
    costs_us: dict[tuple[str, str], list[float]] = defaultdict(list)
    for turn in range(1, rounds + 1):
        for program in in_turn([command, EMBEDDED], turn):
            for operation, (rate, _, cpu_us) in measure(program, client, seconds):
                rates[operation, program.name].append(rate)
                costs_us[operation, program.name].append(cpu_us)
    rows = []
    for operation, name in sorted(rates):
        rate = median(rates[operation, name])
        share = rate / median(rates[operation, command.name])
        cpu_us = median(costs_us[operation, name])
        rows.append((operation, name, f"{rate:,.0f}", f"{share:.0%}", f"{cpu_us:.1f}"))
    return Sheet(("request", "system", "requests/s", "of the command", "CPU µs"), tuple(rows), 2)


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--rounds", type=click.IntRange(min=1), default=5, help="Each has new members.")
@click.option("--seconds", type=click.FloatRange(min=0.1), default=1.5, help="Of a measurement.")
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(rounds: int, seconds: float, markdown: bool) -> None:
    """Measure an embedded member next to the kvstore command and etcd."""
    end_on_signals()
    client = Client.go()
    if client is None:
        raise click.ClickException("the Go load generator is not built; `make setup` builds it")
    medians = f"medians of {rounds} round(s)"
    try:
        starts = compare_starts(rounds)
        starts.show(f"a further empty store until its first put, {medians}", markdown=markdown)
        rates = compare_rates(client, rounds, seconds)
        rates.show(f"one member, {CALLERS} callers, {medians}", markdown=markdown)
    except BenchmarkFailed as error:
        raise click.ClickException(str(error)) from None


if __name__ == "__main__":
    main()
