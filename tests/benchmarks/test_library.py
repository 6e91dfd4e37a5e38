"""The comparison of the libraries runs and reports every row."""

import subprocess
import sys

import pytest


@pytest.mark.slow
def test_every_row_has_a_figure_of_raftyard():
    command = [sys.executable, "-m", "benchmarks.library", "--markdown", "--rounds=1"]
    command += ["--system=Raftyard", "--system=PySyncObj, tuned", "--callers=4", "--seconds=0.5"]
    command += ["--checkout=."]
    output = subprocess.check_output(command, text=True, timeout=290)
    _, _, *rows = (line.split(" | ") for line in output.splitlines() if line.startswith("|"))
    assert len(rows) == 20
    assert all(int(row[1].replace(",", "")) > 0 for row in rows)
