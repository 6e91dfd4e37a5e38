"""``python -m tests.chaos.oracle``: run the programs, and compare their verdicts."""

import asyncio
import sys
import tempfile
from pathlib import Path

import click

from tests.chaos.oracle.programs import PROGRAMS


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(list(PROGRAMS)), metavar="[PROGRAM]...")
@click.option("--seed", "seeds", type=int, multiple=True, default=(1, 2, 3))
@click.option("--out", type=click.Path(path_type=Path), help="Directory for histories and logs.")
def main(names: tuple[str, ...], seeds: tuple[int, ...], out: Path | None) -> None:
    """Run the named programs, or all, once for each seed."""
    out = out or Path(tempfile.mkdtemp(prefix="oracle-"))
    wrong = 0
    for seed in seeds:
        for name in names or PROGRAMS:
            report = asyncio.run(PROGRAMS[name].run(seed, out / f"{name}-{seed}"))
            is_right = report.verdict is PROGRAMS[name].verdict
            wrong += not is_right
            finding = "".join(report.explanation()[:1])
            mark = "right" if is_right else "WRONG"
            click.echo(f"{mark} {seed} {name:<22} {report.verdict.label} {finding:.300}")
    click.echo(f"{wrong} wrong verdicts; histories and logs: {out}")
    sys.exit(1 if wrong else 0)


if __name__ == "__main__":
    main()
