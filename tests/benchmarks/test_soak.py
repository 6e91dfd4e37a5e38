"""A short sample of the soak test runs, and writes its table and chart."""

import subprocess
import sys
from xml.etree import ElementTree

import pytest

from benchmarks.common.pages import PAGE


@pytest.mark.slow
def test_each_resource_of_each_member_is_drawn(tmp_path):
    command = [sys.executable, "-m", "benchmarks.soak", "--calls=5000", f"--output={tmp_path}"]
    subprocess.run(command, check=True, timeout=290)
    assert "| up to 5,000 |" in (tmp_path / PAGE).read_text()
    lines = ElementTree.parse(tmp_path / "docs/images/soak.svg").findall(".//{*}polyline")
    assert [len(line.get("points").split()) for line in lines] == [3] * 12
