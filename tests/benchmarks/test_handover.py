"""The benchmark of handovers."""

import subprocess
import sys

import pytest

from tests.examples.running import ROOT


@pytest.mark.slow
def test_it_reports_the_commands_of_a_handover():
    options = ["--waiters=3", "--kind=lock", "--handovers=20", "--rounds=1", "--markdown"]
    command = [sys.executable, "-m", "benchmarks.handover", *options]
    output = subprocess.check_output(command, cwd=ROOT, text=True, timeout=100)
    kind, waiters, cpu_us, _, commands = output.strip().splitlines()[-1].strip("| ").split(" | ")
    assert (kind, waiters) == ("lock", "3") and int(cpu_us.replace(",", "")) > 0
    assert 2 < float(commands) < 4
