"""The plugins for costs and samples, in real runs of pytest."""

import os
import re
import subprocess
import sys

import pytest

from tests.gate import costs
from tests.upgrade.releases import ROOT

pytestmark = pytest.mark.slow

COSTLY = """
import subprocess, sys, time
import pytest

WORK = "import time\\nwhile time.process_time() < 0.5: pass\\nprint(flush=True)\\n"

@pytest.fixture(scope="module")
def server():
    command = [sys.executable, "-c", WORK + "input()"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        yield
        process.kill()

def test_running_child(server): pass
def test_ended_child(): subprocess.run([sys.executable, "-c", WORK], check=True)
def test_waiting(server): time.sleep(0.5)
"""


def run(directory, plugin, *options):
    return subprocess.check_output(
        [sys.executable, "-m", "pytest", "-p", plugin, "-v", *options],
        cwd=directory,
        env=os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        text=True,
        timeout=100,
    )


@pytest.mark.parametrize("options", [[], ["-p", "xdist", "-n", "1"]], ids=["alone", "xdist"])
def test_a_test_pays_for_its_running_and_ended_children(tmp_path, options):
    (tmp_path / "test_cheap.py").write_text("def test_nothing(): pass")
    (tmp_path / "test_costly.py").write_text(COSTLY)
    output = run(tmp_path, "tests.gate.costs", "--costs=costs.tsv", *options)
    found = {cost.test.partition("::")[2]: cost for cost in costs.read(tmp_path / "costs.tsv")}
    assert found["test_running_child"].cpu_s > 0.45
    assert found["test_ended_child"].cpu_s > 0.45
    assert found["test_waiting"].cpu_s < 0.45 < found["test_waiting"].elapsed_s
    table = output.partition("the most expensive files")[2]
    assert re.findall(r"(\d)  (\w+)", table.replace("all files", "all"))[-3:] == [
        ("3", "test_costly"),
        ("1", "test_cheap"),
        ("4", "all"),
    ]
