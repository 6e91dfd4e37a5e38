"""The parts of the gate together have each test and each stage. The last line names the parts."""

import collections
import re
import subprocess
import sys

import pytest

from chaos.matrix.cells import smoke
from chaos.matrix.results import CellRecord, CellStatus
from tests.gate.matrix import cells_of, missing_cells
from tests.gate.parts import FIXED, NOT_ROTATING, OLDER_RELEASES, PARTS, QUARTERS, ROTATING
from tests.upgrade.releases import PREVIOUS_COMMIT, RELEASE_0_4, ROOT

ALWAYS_ROTATING = "|".join(["pysyncobj", *OLDER_RELEASES])
COLLECT = """
import sys, pytest
for options in sys.argv[1:]:
    imported = "-Wignore::pytest.PytestAssertRewriteWarning"  # the plugin, by an earlier collection
    assert pytest.main(["--collect-only", "-q", imported, *options.splitlines()]) == 0
    print("end of collection")
"""


def collect(*selections):
    """Return the tests for each list of options. One process imports the modules for all."""
    command = [sys.executable, "-c", COLLECT, *map("\n".join, selections)]
    output = subprocess.check_output(command, cwd=ROOT, text=True, timeout=600)
    output = re.sub(r"\\+", "/", output)  # each collection escapes the IDs of parameters once more
    *outputs, _ = output.split("end of collection\n")
    return [re.findall(r"(?m)^tests/\S+\.py::.*", each) for each in outputs]


def gate(script):
    command = ["bash", "-c", f"unset PYTEST_ARGS; source .ci/run; {script}", "-"]
    return subprocess.check_output(command, cwd=ROOT, text=True).strip()


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_fixed_part_and_the_quarters_have_each_collected_test_once():
    parts = [["-m", "slow", "-p", "tests.gate.parts", f"--part={part}"] for part in PARTS]
    everything, essential, *slow = collect([], ["-m", "not slow"], *parts)
    tests = dict(zip(PARTS, slow, strict=True))
    tests[FIXED] += essential
    counts = collections.Counter(test for part in PARTS for test in tests[part])
    assert counts == collections.Counter(everything)

    rotating = [test for quarter in QUARTERS for test in tests[quarter]]
    assert min(len(tests[quarter]) for quarter in QUARTERS) > len(rotating) / 8
    assert any(RELEASE_0_4 in test for test in rotating)
    guards = "tests/drills/", "tests/docs/test_guides.py", "tests/upgrade/test_rolling_replicas.py"
    assert [test for test in rotating if test.startswith(guards) or PREVIOUS_COMMIT in test] == []
    fixed = {test.partition("[")[0] for test in tests[FIXED]}
    cases = [test for test in rotating if not test.startswith((*ROTATING, "tests/upgrade/"))]
    absent = [test for test in cases if test.partition("[")[0] not in fixed]
    assert [test for test in absent if not re.search(ALWAYS_ROTATING, test, re.IGNORECASE)] == []


def test_each_listed_path_exists():
    assert [path for path in (*ROTATING, *NOT_ROTATING) if not (ROOT / path).exists()] == []


def test_the_parts_have_each_cell_of_the_smoke_matrix_once():
    assert sorted(cell for part in PARTS for cell in cells_of(part, "abc")) == sorted(smoke("abc"))


def test_only_a_drawn_cell_may_be_absent():
    *_, drawn = cells = smoke("abc")
    records = [CellRecord(cell, CellStatus.ABSENT) for cell in (cells[0], drawn)]
    assert missing_cells(records) == [cells[0].name]


@pytest.mark.parametrize("failing", ["a", "b", "c", "d", "none"])
def test_a_failed_command_fails_the_gate_and_the_other_stages_run(tmp_path, failing):
    script = f"""
        LOGS='{tmp_path}' FIXED_STAGES=(a+b+c) DIVIDED_STAGES=(d)
        for name in install_tools require_clean_tree require_no_leftovers; do
          eval "$name() {{ true; }}"
        done
        for name in a b c d; do
          eval "stage_$name() {{ [ $name != {failing} ]; echo ran $name; }}"
        done
        trap 'echo status $?; exit 0' EXIT
        main --part fixed
    """
    output = gate(script)
    assert set(re.findall(r"^ran (\w)", output, re.MULTILINE)) == set("abcd") - {failing}
    result, status = ("all green", 0) if failing == "none" else ("FAILED", 1)
    assert output.endswith(f"{result}: the fixed part\nstatus {status}")


def test_a_release_runs_each_stage_once():
    stages = gate("IS_RELEASE=1; choose_parts 0; stages_of_parts").replace("+", " ").split()
    defined = re.findall(r"^stage_(\S+)\(\)", (ROOT / ".ci/run").read_text(), re.MULTILINE)
    assert sorted([*stages, "docs"]) == sorted(defined)  # a slow test builds the site


@pytest.mark.parametrize(
    ("script", "line"),
    [
        ("choose_parts 000000; verdict 0", "all green: the fixed part, quarter 1"),
        ("choose_parts 00000f; verdict 1", "FAILED: the fixed part, quarter 4"),
        (
            "PARTS=(2 3); choose_parts 0; verdict 0 slow",
            "all green: only slow of quarter 2, quarter 3",
        ),
        (
            "IS_RELEASE=1; choose_parts 0; verdict 0",
            "all green: the fixed part, quarter 1, quarter 2, quarter 3, quarter 4, with --release",
        ),
        (
            "PARTS=(1); PYTEST_ARGS='-k a'; verdict 0",
            "all green: quarter 1, with PYTEST_ARGS=-k a",
        ),
    ],
)
def test_the_last_line_names_the_parts(script, line):
    assert gate(script) == line
