"""Writes the table and the chart of RESULTS.md: ``python -m benchmarks.report``."""

from __future__ import annotations

import re
import shlex
import statistics
from collections.abc import Iterable
from itertools import chain
from pathlib import Path
from typing import Final

import attrs
import click
from rich.console import Console

from benchmarks.common.chart import Spread, ratio_chart
from benchmarks.common.figures import median
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.machine import describe, first_line
from benchmarks.common.pages import PAGE, replace_section, root_of, write_chart
from benchmarks.common.peers import etcd_programs
from benchmarks.common.tables import BESIDE, NOTHING, Sheet, number
from benchmarks.kvstore.rounds import BenchmarkFailed, Client
from benchmarks.kvstore.workloads import STORE_KEYS, Run, Sample
from kvstore.launcher import Program

CHART: Final = "docs/images/performance.svg"
HEADINGS: Final = ("load", "requests/s", "rate ratio", "p99 ms", "CPU µs", "CPU ratio")
PACED_HEADINGS: Final = ("requests at a fixed rate", "p50 ms", "p50 ratio", *HEADINGS[3:])


@attrs.define
class Row:
    """The samples of both systems, in the order of the rounds."""

    ours: list[Sample] = attrs.field(factory=list)
    theirs: list[Sample] = attrs.field(factory=list)

    def ratio(self, field: str) -> Spread:
        """Return kvstore's figure divided by etcd's figure of the same round."""
        pairs = zip(self.ours, self.theirs, strict=True)
        ratios = [getattr(ours, field) / getattr(theirs, field) for ours, theirs in pairs]
        return Spread(statistics.median(ratios), min(ratios), max(ratios))

    def medians(self, field: str) -> str:
        """Return the medians of both systems as a cell of the table."""
        both = [median(getattr(one, field) for one in side) for side in (self.ours, self.theirs)]
        texts = [number(each, ",.0f" if each >= 10 else ".1f") for each in both if each]
        return BESIDE.join(texts) or NOTHING


Groups = dict[str, dict[str, Row]]


def group_samples(samples: Iterable[Sample]) -> Groups:
    """Return the rows by group and label."""
    groups: Groups = {}
    for one in samples:
        row = groups.setdefault(one.group, {}).setdefault(one.label, Row())
        (row.ours if one.system == "kvstore" else row.theirs).append(one)
    return groups


def table_of(groups: Groups, *, paced: bool = False) -> str:
    """Return a Markdown table of rates or of median times, followed by its worst row."""
    headings, field = (PACED_HEADINGS, "p50_ms") if paced else (HEADINGS, "rate")
    lines: list[tuple[str, ...]] = []
    ratios = []
    for group, rows in groups.items():
        lines.append((f"**{group}**", *[""] * (len(headings) - 1)))
        for label, row in rows.items():
            first, p99, cpu = map(row.medians, (field, "p99_ms", "cpu_us"))
            cpu_ratio = NOTHING if cpu == NOTHING else str(row.ratio("cpu_us"))
            lines.append((label, first, str(row.ratio(field)), p99, cpu, cpu_ratio))
            ratios.append((row.ratio(field), f"{label} ({group})"))
    worst = (
        f"Highest p50 ratio: {max(ratios)[1]}."
        if paced
        else f"Lowest rate ratio: {min(ratios)[1]}."
    )
    return Sheet(headings, tuple(lines), 1, (worst,)).markdown()


def write_report(directory: Path, text: str, title: str, groups: Groups) -> None:
    """Write the chart, and replace the marked part of the page."""
    ratios = {
        group: {label: row.ratio("rate") for label, row in rows.items()}
        for group, rows in groups.items()
    }
    write_chart(directory / CHART, ratio_chart(title, ratios))
    replace_section(directory, "benchmarks.report", f"![{title}](../{CHART})\n\n{text}")


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--rounds", type=click.IntRange(min=1), default=5, help="Each has new clusters.")
@click.option("--seconds", type=click.FloatRange(min=0.1), default=3.0, help="Of each load.")
@click.option(
    "--sync-ms",
    "delays_ms",
    type=click.FloatRange(0, 100),
    multiple=True,
    default=(0, 2, 8),
    help="Delay before each sync.",
)
@click.option(
    "--only",
    default="",
    help='Measure only rows in whose "GROUP: LOAD" this regular expression is found.',
)
@click.option(
    "--large-store",
    type=click.IntRange(min=STORE_KEYS + 1),
    help="Also measure puts in a store with this number of keys.",
)
@click.option(
    "--output",
    type=click.Path(file_okay=False, path_type=Path),
    help=f"Directory for {PAGE} and {CHART}.",
)
def main(
    rounds: int,
    seconds: float,
    delays_ms: tuple[float, ...],
    only: str,
    large_store: int | None,
    output: Path | None,
) -> None:
    """Compare kvstore with etcd 3.7 under many loads and sync times."""
    end_on_signals()
    try:
        re.compile(only)
    except re.error as error:
        raise click.BadParameter(str(error), param_hint="--only") from None
    client, peers = Client.go(), etcd_programs(["3.7"], Console(stderr=True))
    if client is None or not peers:
        raise click.ClickException("etcd 3.7 or the Go load generator is missing: run `make setup`")
    run = Run([Program.kvstore(), *peers], client, rounds, seconds, only)
    machine = describe(run.directory)
    large = run.large_store(large_store) if large_store else ()
    samples = []
    try:
        first, *slower = map(run.three_members, delays_ms)
        for one in chain(first, run.secure_members(), *slower, run.one_member(), large):
            figure = f"{one.rate:9,.1f}/s" if one.p50_ms is None else f"{one.p50_ms:8.2f} ms"
            click.echo(f"{one.system:8} {figure}  {one.group}: {one.label}", err=True)
            samples.append(one)
    except BenchmarkFailed as error:
        raise click.ClickException(str(error)) from None
    if not samples:
        raise click.UsageError(f"no row matches {only!r}")
    etcd = first_line(*peers[0].command, "--version").replace(" Version:", "")
    groups = group_samples(one for one in samples if one.p50_ms is None)
    paced = group_samples(one for one in samples if one.p50_ms is not None)
    tables = [table_of(each, paced=each is paced) for each in (groups, paced) if each]
    options = "".join(f" --sync-ms {delay_ms:g}" for delay_ms in delays_ms)
    options += f" --only {shlex.quote(only)}" if only else ""
    options += f" --large-store {large_store}" if large_store else ""
    text = (
        f"`python -m benchmarks.report --rounds {rounds} --seconds {seconds:g}{options}` on "
        f"{machine['CPU']}; load average {machine['load average']}.\n"
        f"Pairs are the medians of kvstore / {etcd}. Ratios are kvstore ÷ etcd within a round: "
        f"median (lowest–highest).\n\n"
    ) + "\n".join(tables)
    click.echo(text)
    if output is not None:
        output = root_of(output)
        title = f"Rate of kvstore ÷ rate of {etcd}: median and range of {rounds} rounds"
        write_report(output, text, title, groups)
        click.echo(f"wrote {output / PAGE} and {output / CHART}", err=True)


if __name__ == "__main__":
    main()
