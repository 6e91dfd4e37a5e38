"""The workflows for GitHub Actions are valid, and name targets and tests that exist."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.gate.parts import PARTS
from tests.interop import unavailable

ROOT = Path(__file__).parent.parent
WORKFLOW = ROOT / ".github/workflows/quick.yml"
SCHEDULED = ROOT / ".github/workflows/full.yml"


@pytest.mark.slow
def test_actionlint_accepts_the_workflow():
    installed = shutil.which(ROOT / ".setup/bin/actionlint/bin/actionlint")
    if not (actionlint := installed or shutil.which("actionlint")):
        unavailable("actionlint is not installed: run `make setup`")
    subprocess.run([actionlint, WORKFLOW, SCHEDULED], check=True, timeout=60)


def test_the_workflow_names_targets_and_tests_that_exist():
    targets = re.search(r"run: make (.+)", WORKFLOW.read_text())[1].split()
    assert set(targets) <= set(re.findall(r"\n(\w+):", (ROOT / "Makefile").read_text()))
    tests = re.findall(r"tests/\S+\.py", WORKFLOW.read_text())
    assert tests and all((ROOT / name).exists() for name in tests)


def test_the_scheduled_workflow_runs_every_part_of_the_gate():
    text = SCHEDULED.read_text()
    assert re.search(r"schedule:\n +- cron:", text)
    assert ".ci/run --release --part ${{ matrix.part }}" in text
    assert tuple(re.search(r"part: \[(.*)\]", text)[1].split(", ")) == PARTS
