"""The benchmark of the trial."""

import subprocess
import sys

import pytest

from tests.examples.running import ROOT


@pytest.mark.slow
def test_it_reports_both_states_with_and_without_a_trial():
    command = [sys.executable, "-m", "benchmarks.trial", "--rows=10", "--megabytes=1", "--markdown"]
    output = subprocess.check_output(command, cwd=ROOT, text=True, timeout=290)
    rows = [line.strip("| ").split(" | ") for line in output.strip().splitlines()[-4:]]
    assert [row[1] for row in rows] == ["omitted", "run"] * 2
    assert all(float(figure) > 0 for row in rows for figure in row[2:5])
