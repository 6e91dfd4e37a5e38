"""The workflow for GitHub Actions is valid, and names targets and tests that exist."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.interop import unavailable

ROOT = Path(__file__).parent.parent
WORKFLOW = ROOT / ".github/workflows/quick.yml"


@pytest.mark.slow
def test_actionlint_accepts_the_workflow():
    installed = shutil.which(ROOT / ".setup/bin/actionlint/bin/actionlint")
    if not (actionlint := installed or shutil.which("actionlint")):
        unavailable("actionlint is not installed: run `make setup`")
    subprocess.run([actionlint, WORKFLOW], check=True, timeout=60)


def test_the_workflow_names_targets_and_tests_that_exist():
    targets = re.search(r"run: make (.+)", WORKFLOW.read_text())[1].split()
    assert set(targets) <= set(re.findall(r"\n(\w+):", (ROOT / "Makefile").read_text()))
    tests = re.findall(r"tests/\S+\.py", WORKFLOW.read_text())
    assert tests and all((ROOT / name).exists() for name in tests)
