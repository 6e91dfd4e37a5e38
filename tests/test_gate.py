"""The gate omits only late tests, and says so. Its repetitions run a sample."""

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

    def run(*options, plugin="tests.time_limit"):
        return subprocess.run(
            [sys.executable, "-m", "pytest", "-p", plugin, "-v", "-rs", *options],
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


def test_drills_and_upgrade_tests_run_first(run, tmp_path):
    (tmp_path / "upgrade").mkdir()
    (tmp_path / "upgrade/test_u.py").write_text("def test_u(): pass")
    (tmp_path / "test_d.py").write_text("import pytest\n@pytest.mark.drill\ndef test_d(): pass")
    assert re.findall(r"::test_(\w) [A-Z]+", run().stdout) == list("duabc")


def test_a_sample_has_whole_folders_and_the_first_test_of_other_modules(run, tmp_path):
    for folder, names in {"whole": "wx", "other": "op"}.items():
        (tmp_path / folder).mkdir()
        tests = "".join(f"def test_{name}(): pass\n" for name in names)
        (tmp_path / folder / f"test_{folder}.py").write_text(tests)
    done = run("--depends=whole", plugin="tests.sample")
    assert sorted(re.findall(r"::test_(\w) [A-Z]+", done.stdout)) == list("abcowx")


@pytest.mark.parametrize(
    ("status", "omitted", "line"),
    [
        (0, 0, "all green"),
        (0, 12, "INCOMPLETE: 12 slow tests were omitted for lack of time; the others are green"),
        (1, 0, "FAILED"),
        (1, 12, "FAILED, and INCOMPLETE: 12 slow tests were omitted for lack of time"),
    ],
)
def test_the_last_line_says_whether_the_gate_is_complete(tmp_path, status, omitted, line):
    skipped = f"SKIPPED [{omitted}] tests/time_limit.py:41: not run within the time limit\n"
    (tmp_path / "slow").write_text("SKIPPED [3] a.py:1: another reason\n" + skipped * bool(omitted))
    script = f"source .ci/run; verdict {status} {tmp_path / 'slow'}"
    assert subprocess.check_output(["bash", "-c", script, "-"], cwd=ROOT, text=True) == line + "\n"


def test_late_tests_are_counted(run):
    assert re.search(r"SKIPPED \[3\] .*not run within the time limit", run("--time-limit=0").stdout)
