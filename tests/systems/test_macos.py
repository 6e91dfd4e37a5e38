"""The library and kvstore run under the rules of macOS, simulated on Linux."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
ROOT = Path(__file__).parents[2]

BIND_TWICE = """
import socket
first = socket.socket()
first.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
first.bind(("127.0.0.1", 0))
socket.create_server(first.getsockname())
"""


def python(*arguments, code=0):
    environment = os.environ | {"PYTHONPATH": str(ROOT / "tests/systems/macos")}
    command = [sys.executable, *arguments]
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_the_simulation_refuses_what_macos_refuses():
    assert "in use" in python("-c", BIND_TWICE, code=1)
    assert "macOS has no" in python("-c", "open('/proc/self/stat')", code=1)
    assert "chaos needs Linux" in python("-m", "chaos.cli", "run", code=2)


@pytest.mark.parametrize(
    "tests",
    [
        "tests/systems/sample.py",
        "tests/kvstore/cli/test_cluster.py tests/kvstore/embed/test_fixtures.py",
        "tests/consensus/testing/test_engines.py::TestPySyncObjEngine",
    ],
    ids=["library", "kvstore", "pysyncobj"],
)
def test_these_tests_pass(tests, tmp_path):
    options = "-qx", "-p", "no:cacheprovider", f"--basetemp={tmp_path}"
    options += "-k", "not import_nothing"  # the simulation itself imports ``consensus``
    options += ("-Wignore::pytest.PytestAssertRewriteWarning",)
    assert " passed" in python("-m", "pytest", *options, *tests.split())
