"""The workflow for GitHub Actions is valid, and names stages that the gate has."""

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


def test_the_workflow_runs_stages_of_the_gate():
    stages = re.search(r"run: \.ci/run (.+)", WORKFLOW.read_text())[1].split()
    assert set(stages) <= set(re.findall(r"stage_(\S+)\(\)", (ROOT / ".ci/run").read_text()))
