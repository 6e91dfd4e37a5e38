"""The code of each page is one program that runs."""

import os
import re
import subprocess
import sys

import pytest

from consensus.launcher.ports import free_addresses
from tests.examples.running import ROOT


@pytest.mark.slow
@pytest.mark.parametrize("page", ["CALLS.md", "RECIPES.md"])
def test_the_code_runs(page, tmp_path):
    code = "\n".join(
        re.findall(r"```python\n(.*?)```", (ROOT / "docs/library" / page).read_text(), re.S)
    )
    written = "127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:8001"
    for address, free in zip(written, free_addresses(len(written)), strict=True):
        code = code.replace(address, free)
    (program := tmp_path / "program.py").write_text(code)
    paths = [ROOT, ROOT / "examples/shop"]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, paths))}
    done = subprocess.run(
        [sys.executable, program], cwd=tmp_path, env=environment, capture_output=True, timeout=90
    )
    assert done.returncode == 0 and done.stdout and b"Traceback" not in done.stderr, done.stderr
