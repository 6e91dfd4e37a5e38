"""``chaos matrix``: run the cells of the matrix, and write its pages."""

from __future__ import annotations

import asyncio
import json
import secrets
import sys
import time
from datetime import datetime
from pathlib import Path
from typing import Final

import click
import rich.console
from rich.live import Live
from rich.markup import escape
from rich.table import Table

from chaos.checkers.achieved import MIN_SHARE
from chaos.checkers.verdict import Verdict
from chaos.matrix.cells import (
    ENGINES,
    MatrixCell,
    NoSuchCell,
    choose,
    controls_first,
    full,
    sample,
    smoke,
)
from chaos.matrix.page import JSON_NAME, write_pages
from chaos.matrix.results import CellRecord, CellStatus, MatrixResult
from chaos.matrix.runner import MatrixOptions, run_matrix
from chaos.nemesis.packages import PACKAGES
from chaos.workloads.registry import WORKLOADS
from consensus.runtime.user_files import read_text

EXIT_CODES: Final = {Verdict.OK: 0, Verdict.VIOLATED: 1, Verdict.INVALID: 2}
JOBS_MAX: Final = 16
REFRESHES_PER_S: Final = 4
_COLOURS: Final = {
    CellStatus.OK: "green",
    CellStatus.EXPECTED: "magenta",
    CellStatus.VIOLATED: "bold red",
    CellStatus.UNKNOWN: "yellow",
    CellStatus.INVALID: "yellow",
    CellStatus.ABSENT: "dim",
}


class _Screen:
    """Shows the running cells, and prints a line for each finished cell."""

    def __init__(self, quiet: bool, cells: int) -> None:
        self._console = rich.console.Console(quiet=quiet, highlight=False)
        self._live = Live(console=self._console, refresh_per_second=REFRESHES_PER_S, transient=True)
        self._running: dict[MatrixCell, str] = {}
        self._cells = cells
        self._finished = 0
        self._began = time.monotonic()

    def __enter__(self) -> _Screen:
        self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._live.stop()

    def progress(self, cell: MatrixCell, text: str) -> None:
        """Update the step of a running cell, see ``chaos.matrix.runner.Progress``."""
        if text:
            self._running[cell] = text
        else:
            self._running.pop(cell, None)
        table = Table(box=None, pad_edge=False, show_header=False)
        took_s = time.monotonic() - self._began
        table.add_row(f"{self._finished} of {self._cells} cells", f"{took_s:.0f} s")
        for running, step in self._running.items():
            table.add_row(escape(running.name), escape(step))
        self._live.update(table)

    def finished(self, record: CellRecord) -> None:
        self._finished += 1
        again = " (second attempt)" if record.attempts > 1 else ""
        counts = ", ".join(f"{number} {name}" for name, number in record.operations.items())
        self._print(
            f"{self._finished:>4}/{self._cells} [{_COLOURS[record.status]}]"
            f"{record.status.value:<9}[/]{escape(record.cell.name):<44}"
            f"{record.seconds:5.1f} s  {counts}{again}"
        )
        if record.status not in (CellStatus.OK, CellStatus.ABSENT):
            self._print(f"          {escape(record.reason)}")
        if record.status is CellStatus.VIOLATED:
            self._print(f"          repeat: {escape(record.replay)}")

    def summary(self, result: MatrixResult, path: Path) -> None:
        counts = ", ".join(f"{number} {status.value}" for status, number in result.counts.items())
        self._print(f"{counts}; {result.run} cells in {result.seconds:.0f} s")
        if result.missing:
            self._print(result.missing)
        if result.run < result.needed:
            self._print(f"at least {result.needed} cells are needed")
        self._print(f"page {escape(str(path))}")
        self._print(f"verdict {result.verdict.value}")

    def _print(self, text: str) -> None:
        self._console.print(text, soft_wrap=True)


@click.command()
@click.option("--engines", default="native", help=f"{', '.join(ENGINES)}, or all.")
@click.option("--workloads", default="all", help=f"{', '.join(WORKLOADS)}, or all.")
@click.option("--packages", default="all", help=f"{', '.join(PACKAGES)}, or all.")
@click.option(
    "--sample",
    "sample_size",
    type=click.IntRange(min=1),
    help="Run each fault package with only this many of the workloads.",
)
@click.option(
    "--controls", is_flag=True, help="Run only the control cells, which inject no faults."
)
@click.option(
    "--smoke",
    "is_smoke",
    is_flag=True,
    help="Run a small selection of cells instead of the whole matrix.",
)
@click.option(
    "--rotate",
    default="",
    show_default=False,
    metavar="COMMIT",
    help="With --smoke: a commit ID that determines which cells run after the fixed ones.",
)
@click.option(
    "--seconds",
    type=click.FloatRange(min=2, max=3600),
    default=8.0,
    help="Duration of the load in each cell.",
)
@click.option(
    "--seed", type=int, help="Random seed [default: random; --resume reuses the previous seed]."
)
@click.option(
    "--jobs",
    type=click.IntRange(1, JOBS_MAX),
    default=2,
    help="Number of cells to run in parallel.",
)
@click.option(
    "--time-limit",
    type=click.FloatRange(min=1),
    help="Do not start a cell that would finish after this many seconds.",
)
@click.option(
    "--at-least",
    type=click.IntRange(min=1),
    default=1,
    help="Minimum number of cells that must run.",
)
@click.option(
    "--min-share",
    type=click.FloatRange(0, 1),
    help="A cell is inconclusive if it achieves less than this fraction of the requested load "
    f"and faults [default: {MIN_SHARE:g} divided by --jobs; 0 with --smoke].",
)
@click.option(
    "--out",
    type=click.Path(file_okay=False, path_type=Path),
    help="Directory for reports, histories and logs [default: runs/matrix-DATE-TIME].",
)
@click.option(
    "--resume", is_flag=True, help="Continue the matrix in --out: run only cells without a result."
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def matrix(
    engines: str,
    workloads: str,
    packages: str,
    sample_size: int | None,
    controls: bool,
    is_smoke: bool,
    rotate: str,
    seconds: float,
    seed: int | None,
    jobs: int,
    time_limit: float | None,
    at_least: int,
    min_share: float | None,
    out: Path | None,
    resume: bool,
    as_json: bool,
) -> None:
    """Test combinations of engines, workloads and fault packages.

    Each combination is called a cell, and one HTML report summarizes all cells. Each workload first
    runs without faults on each engine. Violations that the engine or the workload declares count as
    expected. The reports are updated after each cell, and you can continue an interrupted matrix
    with --resume.

    \b
    Examples:
      chaos matrix --engines native --workloads all --packages all
      chaos matrix --smoke --rotate $(git rev-parse HEAD) --time-limit 600 --at-least 16
    """
    if rotate and not is_smoke:
        raise click.UsageError("--rotate requires --smoke")
    if resume and out is None:
        raise click.UsageError("--resume requires --out: name the directory of the matrix")
    try:
        if is_smoke:
            chosen = smoke(rotate)
        else:
            chosen = full(
                choose("an engine", engines, ENGINES),
                choose("a workload", workloads, WORKLOADS),
                [] if controls else choose("a package of faults", packages, PACKAGES),
            )
    except NoSuchCell as error:
        raise click.UsageError(str(error)) from error
    if not chosen:
        raise click.UsageError(
            "no workload fits these engines: etcd serves no state machines, nor does "
            "native-workers, and native-replica serves nothing else"
        )
    before = _earlier(out) if resume and out is not None else None
    if seed is None:
        seed = _seed_of(before) if before is not None else secrets.randbelow(2**31)
    out = out or Path("runs") / f"matrix-{datetime.now():%Y%m%d-%H%M%S}"
    about = {
        "seed": str(seed),
        "load": f"{seconds:g} s in each cell, {jobs} cells at the same time",
        "date": f"{datetime.now():%Y-%m-%d}",
    }
    if sample_size is not None:
        chosen = sample(chosen, sample_size, seed)
        about["sample"] = f"each package with {sample_size} of the workloads"
    if min_share is None:
        min_share = 0.0 if is_smoke else MIN_SHARE / jobs
    options = MatrixOptions(out, seconds, seed, jobs, time_limit, at_least, about, min_share)
    cells = chosen if is_smoke else controls_first(chosen)
    screen = _Screen(as_json, len(cells))

    def save(result: MatrixResult) -> None:
        write_pages(result, out)

    try:
        with screen:
            result = asyncio.run(
                run_matrix(cells, options, screen.progress, screen.finished, before, save)
            )
        path = write_pages(result, out)
    except OSError as error:
        click.echo(f"chaos: {error}", err=True)
        sys.exit(EXIT_CODES[Verdict.INVALID])
    except KeyboardInterrupt:
        click.echo(
            f"chaos: interrupted; continue with the same command and --resume --out {out}", err=True
        )
        sys.exit(EXIT_CODES[Verdict.INVALID])
    if as_json:
        click.echo((out / JSON_NAME).read_text(encoding="utf-8"), nl=False)
    else:
        screen.summary(result, path)
    sys.exit(EXIT_CODES[result.verdict])


def _seed_of(before: MatrixResult) -> int:
    try:
        return int(before.about["seed"])
    except (KeyError, ValueError) as error:
        raise click.UsageError(
            "--resume: the earlier matrix has no seed; set it with --seed"
        ) from error


def _earlier(directory: Path) -> MatrixResult:
    path = directory / JSON_NAME
    try:
        document = json.loads(read_text(path))
        cells = [CellRecord.from_json(cell) for cell in document["cells"]]
        return MatrixResult(cells, seconds=float(document["seconds"]), about=document["about"])
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise click.UsageError(
            f"--resume: {path} is not the result of a matrix: {error}"
        ) from error
