"""The overload benchmark counts correctly, and runs on the installed systems."""

import asyncio
import json
from xml.etree import ElementTree

import pytest

from benchmarks.common.pages import PAGE
from benchmarks.overload.load import Call, offer, summarize, wait_for_recovery
from benchmarks.overload.results import chart, table
from benchmarks.overload.systems import PAIRS, Connection, Outcome, installed_systems
from tests.benchmarks.running import output_of


def test_the_rate_counts_only_successes_in_the_last_two_thirds():
    calls = [Call(Outcome.SUCCESS, 0, 0, ended_s) for ended_s in (1, 5, 14, 16)]
    calls += [Call(Outcome.NOT_APPLIED, 0, 0, 7)] * 3 + [Call(Outcome.UNKNOWN, 0, 0, 7)]
    point = summarize("library", 2, 5, 15, calls)
    assert (point.rate, point.not_applied, point.unknown) == (0.2, 3 / 8, 1 / 8)
    assert "| 5 × | 10 | 0.2 | 0.10 | 14,000 | 16,000 | 37.5 % |" in table([point], 15).markdown()


def test_a_late_start_is_reported_and_counts_as_latency():
    point = summarize("etcd", 2, 5, 15, [Call(Outcome.SUCCESS, 1, 3, 4)])
    assert point.p50_ms == 3000
    assert "up to 2,000 ms late" in table([point], 15).markdown()


def test_a_load_without_a_success_has_a_rate_but_no_latency():
    points = [summarize("kvstore", 2, 5, 15, [Call(Outcome.UNKNOWN, 0, 0, 7)])]
    assert "| 0.00 | – | – | 0.0 % | 100.0 % | over 15 |" in table(points, 15).markdown()
    assert len(ElementTree.fromstring(chart(points)).findall(".//{*}circle")) == 2


async def test_calls_start_although_no_earlier_call_has_ended():
    all_started = asyncio.Barrier(20)

    async def call():
        await all_started.wait()
        return Outcome.SUCCESS

    assert len(await offer(Connection(call, None, ()), rate=1000, seconds=0.02)) == 20


async def test_the_wait_for_recovery_is_bounded():
    async def reject():
        return Outcome.NOT_APPLIED

    for call in (reject, asyncio.Event().wait):
        assert await wait_for_recovery(Connection(call, None, ()), 1, limit_s=0.03) is None


@pytest.mark.slow
@pytest.mark.parametrize("pair", PAIRS, ids="-".join)
def test_each_installed_system_is_measured_and_drawn(pair, tmp_path):
    flags = ["--load=2", "--seconds=0.3", "--keys=100", f"--json={tmp_path}/json"]
    flags += [f"--system={name}" for name in pair]
    output = output_of("benchmarks.overload", *flags, f"--output={tmp_path}")
    points = json.loads((tmp_path / "json").read_text())
    assert {point["system"] for point in points} == {*pair} & {*installed_systems()}
    for point in points:
        assert point["cpu_ms"] > 0 and point["memory_mib"] > 0
        assert (point["leader_changed"] is None) == (point["system"] == "PostgreSQL")
    assert output.strip() in (tmp_path / PAGE).read_text()
    lines = ElementTree.parse(tmp_path / "docs/images/overload.svg").findall(".//{*}polyline")
    assert len(lines) == 4 * len(points)
