"""The comparison with etcd that the manual publishes."""

import subprocess
import sys
from xml.etree import ElementTree

import pytest

from benchmarks.common.machine import ROOT
from benchmarks.common.peers import etcd_path
from benchmarks.common.slowsync import sync_delay_prefix
from benchmarks.kvstore import report
from benchmarks.kvstore.rounds import Client
from benchmarks.kvstore.workloads import LOADS, SECURE_LOADS, Run, Sample
from kvstore.launcher import Program
from tests.interop import unavailable


@pytest.fixture
def client():
    if Client.go() is None or etcd_path("3.7") is None:
        unavailable("etcd 3.7 or the Go load generator is not installed")
    return Client.go()


def test_ratios_are_of_the_same_round_and_replace_the_marked_part(tmp_path):
    rates = {"kvstore": (100, 300, 800), "etcd-3.7": (200, 100, 400)}
    groups = report.group_samples(
        Sample("group", "a < b", system, rate, None, 5)
        for system in rates
        for rate in rates[system]
    )
    page = tmp_path / report.PAGE
    page.parent.mkdir()
    begin, end = "<!-- begin benchmarks.report -->\n", "<!-- end benchmarks.report -->\n"
    page.write_text(f"before\n{begin}outdated\n{end}after\n")
    report.write_report(tmp_path, report.table_of(groups), "title", groups)
    text = page.read_text()
    assert "| a < b | 300 / 200 | 2.00 (0.50–3.00) | 5.0 / 5.0 | – | – |" in text
    assert text.startswith("before\n") and text.endswith("after\n") and "outdated" not in text
    assert {"a < b", "2.00"} <= {*ElementTree.parse(tmp_path / report.CHART).getroot().itertext()}


def test_the_manual_as_output_means_the_published_page_and_chart(tmp_path):
    root = report.root_of(ROOT / "docs")
    assert f"](../{report.CHART})" in (root / report.PAGE).read_text()
    assert report.root_of(tmp_path / "docs") == tmp_path / "docs"


def test_a_fixed_rate_is_compared_by_its_median_time():
    groups = report.group_samples(
        Sample("group", label, system, 300, None, 5, p50_ms)
        for label, ours_ms in (("slow", 3), ("fast", 1))
        for system, p50_ms in (("kvstore", ours_ms), ("etcd-3.7", 2))
    )
    text = report.table_of(groups, paced=True)
    assert "| slow | 3.0 / 2.0 | 1.50 (1.50–1.50) |" in text
    assert "Highest p50 ratio: slow (group)." in text


@pytest.mark.slow
def test_syncs_are_delayed(tmp_path):
    program = (
        "import os, time; file = open('file', 'w'); began = time.monotonic();"
        "os.fsync(file); os.fdatasync(file); print(time.monotonic() - began)"
    )
    command = [*sync_delay_prefix(200), sys.executable, "-c", program]
    assert float(subprocess.check_output(command, cwd=tmp_path, timeout=120)) >= 0.4


@pytest.mark.slow
def test_every_load_runs(client, tmp_path):
    samples = Run([Program.kvstore()], client, 1, 0.3, "", tmp_path).three_members(0)
    assert [one.label for one in samples if one.rate] == [load.label for load in LOADS]


@pytest.mark.slow
def test_every_load_runs_with_tls_and_users(client, tmp_path):
    samples = Run([Program.kvstore()], client, 1, 0.3, "TLS", tmp_path).secure_members()
    assert [one.label for one in samples if one.rate] == [load.label for load in SECURE_LOADS]


@pytest.mark.slow
def test_the_command_writes_page_and_chart(client, tmp_path):
    options = ["--rounds=1", "--seconds=0.5", "--sync-ms=2", "--only=put, 1 caller"]
    command = [sys.executable, "-m", "benchmarks.report", *options, f"--output={tmp_path}"]
    subprocess.run(command, cwd=ROOT, check=True, timeout=300)
    for name in (report.PAGE, report.CHART):
        assert "2 ms added to each sync" in (tmp_path / name).read_text()
