"""The gate's limit for the slow tests omits only late tests, and says so."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[1]


@pytest.fixture
def run(tmp_path):
    for name, outcome in {"a": True, "b": False, "c": True}.items():
        (tmp_path / f"test_{name}.py").write_text(f"def test_{name}(): assert {outcome}")

    def run(*options):
        return subprocess.run(
            [sys.executable, "-m", "pytest", "-p", "tests.time_limit", "-v", "-rs", *options],
            cwd=tmp_path,
            env=os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            capture_output=True,
            text=True,
            timeout=100,
        )

    return run


def test_within_the_limit_all_tests_run_from_the_module_that_the_commit_selects(run):
    done = run("--time-limit=1000", "--rotate=0a")
    outcomes = re.findall(r"::test_(\w) ([A-Z]+)", done.stdout)
    assert outcomes == [("b", "FAILED"), ("c", "PASSED"), ("a", "PASSED")]
    assert done.returncode == 1


def test_late_tests_are_counted(run):
    assert re.search(r"SKIPPED \[3\] .*not run within the time limit", run("--time-limit=0").stdout)
