"""``python -m tests.upgrade``: rolling upgrades from the previous release, drawn from a seed.

The short ones are among the ordinary tests (``tests/upgrade/test_rolling.py``).
"""

from __future__ import annotations

import asyncio
import shutil
import sys
import tempfile
import time
from pathlib import Path
from random import Random

import click

from tests.upgrade.releases import PREVIOUS_COMMIT, NoHistory, extract
from tests.upgrade.rolling import draw_steps, kvstore_native, kvstore_pysyncobj, served_machine

STORIES = {"native": kvstore_native, "pysyncobj": kvstore_pysyncobj, "machine": served_machine}


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option("--rounds", default=3, show_default=True, help="Upgrades of each kind.")
@click.option("--seed", default=1, show_default=True, help="Of the first round; then one more.")
@click.option(
    "--only", type=click.Choice(list(STORIES)), multiple=True, help="These kinds; else all."
)
@click.option(
    "--release", default=PREVIOUS_COMMIT, show_default=True, help="Commit to upgrade from."
)
def main(rounds: int, seed: int, only: tuple[str, ...], release: str) -> None:
    """Upgrade clusters member by member under load, back to the old release, and again.

    Exit code 1: a promise was broken; the histories and logs stay.
    """
    try:
        old = extract(release)
    except NoHistory as error:
        raise click.ClickException(str(error)) from error
    failed = False
    for number in range(seed, seed + rounds):
        for name in only or STORIES:
            directory = Path(tempfile.mkdtemp(prefix=f"upgrade-{name}-{number}-"))
            steps = draw_steps(Random(f"{name}/{number}"))
            began = time.monotonic()
            try:
                answered = asyncio.run(STORIES[name](directory, old, steps, number))
            except Exception as error:
                failed = True
                told = f"FAILED, see {directory}: {type(error).__name__}: {error}"
            else:
                told = f"ok, {answered} operations answered"
                shutil.rmtree(directory)
            seconds = time.monotonic() - began
            click.echo(f"{name}, seed {number}, {len(steps)} restarts, {seconds:.0f} s: {told}")
    sys.exit(failed)


if __name__ == "__main__":
    main()
