"""The benchmark of switches."""

import subprocess
import sys

import pytest

from benchmarks.library.switch.__main__ import main
from tests.examples.running import ROOT


def test_the_default_sizes_are_accepted():
    assert main.make_context("switch", []).params["rows"] == (1000, 100_000, 1_000_000)


@pytest.mark.slow
def test_it_reports_a_wait_for_each_kind_of_restart():
    command = [sys.executable, "-m", "benchmarks.switch", "--rows=10", "--rounds=1", "--markdown"]
    output = subprocess.check_output([*command, "--timers"], cwd=ROOT, text=True, timeout=110)
    rows, *waits = output.strip().splitlines()[-1].strip("| ").split(" | ")
    assert rows == "10 with timers"
    assert [float(wait.removesuffix(" s")) > 0 for wait in waits] == [True] * 3
