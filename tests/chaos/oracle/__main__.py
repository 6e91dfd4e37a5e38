"""``python -m tests.chaos.oracle``: run the programs, and compare their verdicts."""

import asyncio
import shutil
import sys
import tempfile
import time
from pathlib import Path

import click

from chaos.api import ClusterFailed, WorkloadFailed
from tests.chaos.oracle.programs import PROGRAMS


def judge(name: str, seed: int, directory: Path, seconds: float) -> str:
    """Run one cell, and return its line of the output."""
    began = time.time()
    try:
        report = asyncio.run(PROGRAMS[name].run(seed, directory, seconds))
    except (ClusterFailed, WorkloadFailed) as error:
        return f"WRONG {seed} {name:<26} no verdict: {error!s:.300}"
    recorded = next(directory.rglob("history.jsonl")).stat().st_mtime
    times = f"run {recorded - began:.0f} s, check {time.time() - recorded:.0f} s"
    mark = "right" if report.verdict is PROGRAMS[name].verdict else "WRONG"
    finding = "".join(report.explanation()[:1])
    return f"{mark} {seed} {name:<26} {report.verdict.label} ({times}) {finding:.300}"


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(list(PROGRAMS)), metavar="[PROGRAM]...")
@click.option("--seed", "seeds", type=int, multiple=True, default=(1, 2, 3))
@click.option("--out", type=click.Path(path_type=Path), help="Directory for histories and logs.")
@click.option("--seconds", type=float, default=0.0, help="Duration of the faults in each cell.")
def main(names: tuple[str, ...], seeds: tuple[int, ...], out: Path | None, seconds: float) -> None:
    """Run the named programs, or all, once for each seed.

    With the same --out, a run continues after the cells that have a verdict, right or wrong.
    """
    out = out or Path(tempfile.mkdtemp(prefix="oracle-"))
    wrong = 0
    for seed in seeds:
        for name in names or PROGRAMS:
            directory = out / (f"{name}-{seed}-{seconds:g}s" if seconds else f"{name}-{seed}")
            verdict = directory / "verdict.txt"
            if not verdict.exists():
                shutil.rmtree(directory, ignore_errors=True)
                verdict.write_text(judge(name, seed, directory, seconds))
            wrong += not verdict.read_text().startswith("right")
            click.echo(verdict.read_text())
    click.echo(f"{wrong} wrong verdicts; histories and logs: {out}")
    sys.exit(1 if wrong else 0)


if __name__ == "__main__":
    main()
