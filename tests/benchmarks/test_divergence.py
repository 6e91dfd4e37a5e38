"""The measurement of the time until a member stops runs and reports a figure."""

import subprocess
import sys

import pytest


@pytest.mark.slow
def test_the_member_that_differs_stops():
    options = "--rows=0", "--rates=0", "--rounds=1"
    command = [sys.executable, "-m", "benchmarks.library.divergence", *options]
    output = subprocess.check_output(command, text=True, timeout=290)
    assert float(output.splitlines()[-1].split("|")[3]) > 0
