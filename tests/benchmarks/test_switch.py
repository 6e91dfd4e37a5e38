"""The benchmark of deployments."""

import subprocess
import sys

import click
import pytest

from benchmarks.library.switch.callers import Call
from benchmarks.library.switch.deployment import check_bookings
from consensus.runtime.system import IS_LINUX
from tests.examples.running import ROOT


@pytest.mark.parametrize("applied", [[0], [0, 1, 1], [0, 0]])
def test_a_lost_or_repeated_command_is_reported(applied):
    acknowledged = [Call(0.1, 0.0, number) for number in (1, 0)]
    check_bookings([0, 1], acknowledged)
    with pytest.raises(click.ClickException, match="lost or repeated"):
        check_bookings(applied, acknowledged)


@pytest.mark.slow
@pytest.mark.skipif(not IS_LINUX, reason="the benchmark reads /proc")
def test_it_reports_the_wait_of_a_rolling_restart():
    command = [sys.executable, "-m", "benchmarks.switch", "--rows=10", "--timers", "--markdown"]
    command += ["--leader=3", "--case=field"]
    output = subprocess.check_output(command, cwd=ROOT, text=True, timeout=290)
    orders, change, wait, memory = output.strip().splitlines()[-1].strip("| ").split(" | ")
    assert (orders, change) == ("10 with timers", "a new field")
    assert float(wait.removesuffix(" s")) > 0
    assert float(memory.removesuffix(" MiB")) > 0
