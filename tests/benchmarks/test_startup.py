"""The startup benchmark runs real processes."""

from __future__ import annotations

import sys
from pathlib import Path

import click
import pytest

from benchmarks.project.startup import SCRIPTS, measure, run_to_exit


@pytest.mark.slow
def test_all_figures_are_measured(tmp_path: Path) -> None:
    samples = measure({"kvstore": str(SCRIPTS / "kvstore")}, tmp_path, rounds=1)
    assert {"kvstore", "kvctl get", "import consensus"} < {sample.name for sample in samples}
    assert all(sample.cpu_s > 0 and sample.elapsed_s > 0 for sample in samples)


def test_a_failed_command_gives_no_figure() -> None:
    with pytest.raises(click.ClickException, match="failed"):
        run_to_exit(sys.executable, "-c", "raise SystemExit(1)")
