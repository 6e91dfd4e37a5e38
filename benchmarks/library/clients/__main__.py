"""Calls Raftyard, PostgreSQL and Valkey from client processes, and prints a table for each mode."""

from __future__ import annotations

import json
from collections.abc import Generator, Sequence
from pathlib import Path
from typing import Final, TextIO

import click

from benchmarks.common.counts import counts
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.pages import PAGE, replace_section, root_of, write_chart
from benchmarks.common.processes import GroupFailed
from benchmarks.common.slownet import restart_with_network_delay
from benchmarks.library.clients.modes import MODES, NETWORK_DELAY_MS, SYNC_DELAY_MS
from benchmarks.library.clients.results import chart, table
from benchmarks.library.clients.rounds import START, Sample, run_rounds
from benchmarks.library.clients.servers import SYSTEMS, forget_other_servers, methods_on
from consensus.cli.bench.workers import WorkerFailed

CHART: Final = "docs/images/clients.svg"


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option(
    "--system", "systems", type=click.Choice([*SYSTEMS]), multiple=True, default=[*SYSTEMS]
)
@click.option(
    "--mode",
    "modes",
    type=click.Choice([*MODES]),
    multiple=True,
    default=[*MODES],
    help=f"usual: {NETWORK_DELAY_MS} ms in each direction, and {SYNC_DELAY_MS:g} ms for each sync. "
    "plain: no delays. secret: no delays, and the peers have TLS and a password.",
)
@click.option("--clients", callback=counts, default="1,8,32", help="Client processes.")
@click.option("--seconds", type=click.FloatRange(min=0.05), default=2.0, help="Of a measurement.")
@click.option("--rounds", type=click.IntRange(min=1), default=5)
@click.option(
    "--output",
    type=click.Path(file_okay=False, path_type=Path),
    help=f"Directory for {PAGE} and {CHART}.",
)
@click.option(
    "--python",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Also measure the methods with members on this interpreter, which needs the dependencies.",
)
@click.option("--json", "json_file", type=click.File("w", lazy=False), help="For all samples.")
def main(
    systems: Sequence[str],
    modes: Sequence[str],
    clients: Sequence[int],
    seconds: float,
    rounds: int,
    output: Path | None,
    python: Path | None,
    json_file: TextIO | None,
) -> None:
    """Compare Raftyard's methods and its SQL driver with PostgreSQL and Valkey."""
    if "usual" in modes:
        try:
            restart_with_network_delay(NETWORK_DELAY_MS)
        except click.ClickException as error:
            modes = [mode for mode in modes if mode != "usual"]
            if not modes:
                raise
            click.echo(f"the mode usual is skipped: {error.message}", err=True)
    end_on_signals()
    forget_other_servers()
    kinds = []
    for name in dict.fromkeys(systems):
        if SYSTEMS[name].is_installed():
            kinds.append(SYSTEMS[name])
        else:
            click.echo(f"{name} is not installed (`make bench-setup` tries to): skipped", err=True)
    if python is not None:
        kinds.append(methods_on(python))
    if not kinds:
        raise click.ClickException("none of these systems is installed")
    releases = ", ".join(dict.fromkeys(kind.release() for kind in kinds))
    records = []
    for mode in modes:
        samples = _collect(run_rounds(kinds, clients, rounds, seconds, MODES[mode]))
        records += [{"mode": mode, **each._asdict()} for each in samples]
        text = (
            f"`python -m benchmarks.clients --mode {mode} --clients {','.join(map(str, clients))}"
            f" --rounds {rounds} --seconds {seconds:g}` with {releases}."
            "\nPairs are the medians of Raftyard / PostgreSQL. Ratios are within a round: "
            f"median (lowest–highest).\n\n{table(samples).markdown()}"
        )
        click.echo(text)
        if output is not None:
            output = root_of(output)
            replace_section(output, f"benchmarks.clients {mode}", text)
            if mode == "usual" and (svg := chart(samples)):
                write_chart(output / CHART, svg)
    if json_file is not None:
        json.dump(records, json_file)


def _collect(measured: Generator[Sample]) -> list[Sample]:
    samples = []
    try:
        for each in measured:
            samples.append(each)
            if each.load != START:
                click.echo(
                    f"{each.system:10} {each.rate:8,.0f}/s  {each.load}, {each.clients}", err=True
                )
    except (GroupFailed, WorkerFailed) as error:
        raise click.ClickException(str(error)) from None
    finally:
        measured.close()
    return samples


if __name__ == "__main__":
    main()
