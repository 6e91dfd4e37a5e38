"""The comparison of client processes counts correctly, and runs on the installed systems."""

import json
import subprocess
import sys
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest

from benchmarks.common.pages import PAGE
from benchmarks.library.clients import workers
from benchmarks.library.clients.results import COMPARISONS, chart, table
from benchmarks.library.clients.rounds import Sample


def test_the_rate_omits_the_warmup_and_the_late_call_whose_latency_counts(monkeypatch):
    times = iter([0, 0, 1, 3, 4, 20])
    clock = SimpleNamespace(monotonic=times.__next__, sleep=lambda _: None, process_time=lambda: 0)
    monkeypatch.setattr(workers, "time", clock)
    calls = workers.repeat(SimpleNamespace(read=lambda: None), "read", workers.Period(0, 2, 5))
    assert (calls.total, calls.in_period, calls.latencies_s) == (4, 2, [2, 1, 16])


def test_a_ratio_compares_the_rates_of_one_round():
    samples = [Sample("SQL", "local_read", 8, 1, rate=rate) for rate in (10, 20, 90)]
    assert chart(samples) is None
    samples += [Sample("PostgreSQL", "read", 8, 1, rate=rate) for rate in (20, 80, 30)]
    assert "| 8 clients | 20 / 30 | 0.50 (0.25–3.00) | – |" in table(samples).markdown()
    assert {"SQL: local read", "0.50"} <= {*ElementTree.fromstring(chart(samples)).itertext()}


@pytest.mark.slow
def test_every_load_is_measured_with_a_secret(tmp_path):
    command = [sys.executable, "-m", "benchmarks.clients", "--mode=secret", "--clients=2"]
    command += ["--rounds=1", "--seconds=0.05", f"--output={tmp_path}", f"--json={tmp_path}/json"]
    printed = subprocess.check_output(command, text=True, timeout=110)
    samples = json.loads((tmp_path / "json").read_text())
    measured = {(each["system"], each["load"]) for each in samples if each["server_us"] > 0}
    assert measured >= {(each.system, each.load) for each in COMPARISONS}
    assert printed.strip() in (tmp_path / PAGE).read_text()
