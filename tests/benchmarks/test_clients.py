"""The comparison of client processes counts correctly, and runs on the installed systems."""

import json
import platform
import re
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from benchmarks.common.pages import PAGE
from benchmarks.library.clients.results import CHART_CLIENTS, COMPARISONS, chart, chart_of, table
from benchmarks.library.clients.rounds import Sample
from benchmarks.library.clients.servers import methods_on
from tests.requirements import ROOT


def test_members_on_another_python_have_rows_of_their_own():
    name = methods_on(Path(sys.executable)).name
    samples = [Sample(name, "write", 8, 1, rate=30), Sample("PostgreSQL", "write", 8, 1, rate=20)]
    rows = (
        table(samples).markdown().partition(f"on Python {platform.python_version()}: small write")
    )
    assert "| 8 clients | 30 / 20 | 1.50" in rows[2]


def test_a_ratio_compares_the_rates_of_one_round():
    samples = [Sample("SQL", "read", 8, 1, rate=rate) for rate in (10, 20, 90)]
    assert chart(samples) is None
    samples += [Sample("PostgreSQL", "read", 8, 1, rate=rate) for rate in (20, 80, 30)]
    assert "| 8 clients | 20 / 30 | 0.50 (0.25–3.00) | – |" in table(samples).markdown()
    assert {"Read a row", "50 %"} <= {*ElementTree.fromstring(chart(samples)).itertext()}


def published_chart():
    """Return the chart of the ratios in RESULTS.md."""
    page = (ROOT / "benchmarks/RESULTS.md").read_text()
    text = page.split("begin benchmarks.clients usual")[1].split("<!-- end")[0]
    row = rf"(?s)\*\*(.+?)\*\*.*?\| {CHART_CLIENTS} clients \|[^|]+\| (\S+)"
    return chart_of({label: float(ratio) for label, ratio in re.findall(row, text)})


def test_the_chart_of_the_readme_has_six_published_ratios():
    def texts(svg):
        return [each.text for each in ElementTree.fromstring(svg).findall(".//{*}text")]

    shown = texts((ROOT / "docs/images/clients.svg").read_text())
    assert shown == texts(published_chart())
    assert published_chart().count('stroke-width="12"') == 6


@pytest.mark.slow
def test_every_load_is_measured_with_a_secret(tmp_path):
    command = [sys.executable, "-m", "benchmarks.clients", "--mode=secret", "--clients=2"]
    command += ["--rounds=1", "--seconds=0.05", f"--output={tmp_path}", f"--json={tmp_path}/json"]
    printed = subprocess.check_output(command, text=True, timeout=290)
    samples = json.loads((tmp_path / "json").read_text())
    measured = {(each["system"], each["load"]) for each in samples if each["server_us"] > 0}
    assert measured >= {(each.system, each.load) for each in COMPARISONS}
    assert printed.strip() in (tmp_path / PAGE).read_text()


@pytest.mark.slow
def test_no_call_is_faster_than_the_usual_delays(tmp_path):
    command = [sys.executable, "-m", "benchmarks.clients", "--mode=usual", "--clients=1"]
    command += ["--system=methods", "--rounds=1", "--seconds=0.05", f"--json={tmp_path}/json"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=290)
    if "no network delay is possible" in done.stderr:
        pytest.skip(done.stderr)
    assert done.returncode == 0, done.stderr
    samples = {sample["load"]: sample for sample in json.loads((tmp_path / "json").read_text())}
    assert samples["read"]["p99_ms"] >= 1  # two round trips
    assert samples["write"]["p99_ms"] >= 2  # and a sync
    assert 0 < samples["write"]["leader_us"] < samples["write"]["server_us"]
