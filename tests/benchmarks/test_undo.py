"""The measurement of the undo runs and reports every row."""

import subprocess
import sys

import pytest


@pytest.mark.slow
@pytest.mark.parametrize(("option", "rows"), [("--seconds=0.2", 11), ("--jobs", 3)])
def test_every_row_has_a_figure(option, rows):
    options = "--markdown", "--rounds=1", "--seconds=0.1", option
    command = [sys.executable, "-m", "benchmarks.library.undo", *options]
    output = subprocess.check_output(command, text=True, timeout=290)
    figures = [line.split("|")[2] for line in output.splitlines() if line.startswith("|")][2:]
    assert len(figures) == rows
    assert all(float(each.split()[0].replace(",", "")) > 0 for each in figures)
