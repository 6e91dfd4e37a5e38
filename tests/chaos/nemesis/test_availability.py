"""Faults of hosts, DNS and workers on real members, and the check of availability."""

import json

import pytest
from click.testing import CliRunner

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.availability import check_availability
from chaos.checkers.verdict import Kind, Verdict
from chaos.cli import main
from chaos.cluster import namespaces
from chaos.cluster.cluster import Cluster, ClusterOptions
from chaos.cluster.targets.base import TargetUnavailable
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.history.format import Service
from chaos.history.reader import read_history
from chaos.history.recorder import Recorder
from chaos.nemesis import availability
from chaos.nemesis.availability import AvailabilityMonitor, required_during
from chaos.nemesis.plan import Plan, fault_of
from chaos.runner import cli
from chaos.runner.cell import CellOptions, run_cell
from chaos.workloads.base import WorkloadOptions
from tests.interop import unavailable

MEMBERS = ("n1", "n2", "n3")


def fault(kind, **fields):
    return fault_of({"kind": kind, "at": 0, "for": 0.5, "when": "serving", **fields})


@pytest.mark.parametrize(
    ("planned", "targets", "writers"),
    [
        (fault("proc.kill"), ["n1"], 2),
        (fault("proc.kill", target="majority"), ["n1", "n2"], 0),
        (fault("net.partition", shape="bridge"), MEMBERS, 2),
        (fault("net.partition", shape="majorities-ring"), ["n1"], 0),
        (fault("net.bandwidth"), ["n1"], 0),
        (fault("worker.hang"), ["n1"], 3),
    ],
)
def test_number_of_members_that_must_write(planned, targets, writers):
    required = required_during(planned, targets, MEMBERS)
    asked = sum(Service.WRITE in services for services in required.services.values())
    assert asked - required.exempt == writers


def test_cells_that_need_namespaces_are_skipped_without_privileges(monkeypatch):
    monkeypatch.setattr(namespaces, "unavailable_reason", lambda: "they need root")
    ran = []

    async def run_cells(cells, *_):
        ran.extend(cell.name for cell in cells)
        return []

    monkeypatch.setattr(cli, "_run_cells", run_cells)
    result = CliRunner().invoke(main, ["run", "--faults", "dead-hosts,kill", "--json"])
    assert ran == ["control", "kill"]
    assert "they need root" in json.loads(result.output)["skipped"][0]
    result = CliRunner().invoke(main, ["run", "--faults", "dead-hosts,kill"])
    assert result.exit_code == 2
    assert "verdict inconclusive\nskipped: dead-hosts needs" in result.output
    result = CliRunner().invoke(main, ["run", "--faults", "dead-hosts,kill", "--min-share", "0"])
    assert result.exit_code == 0
    assert CliRunner().invoke(main, ["run", "--faults", "dead-hosts"]).exit_code == 2


@pytest.mark.parametrize("faults", [("kill", "membership"), ("membership", "kill")])
def test_an_unsupported_package_is_named(faults):
    with pytest.raises(TargetUnavailable, match=r"^membership on kvstore"):
        CellOptions(KvstoreTarget("pysyncobj"), faults, 2, 1).plan()


def test_hosts_have_no_proxies_between_members():
    with pytest.raises(TargetUnavailable, match="separate cells"):
        CellOptions(KvstoreTarget(), ("dead-hosts", "partition"), 20, 1).plan()


@pytest.mark.slow
@pytest.mark.timeout(400)
async def test_kvstore_stays_available(tmp_path):
    if reason := namespaces.unavailable_reason():
        unavailable(reason)
    kinds = (
        "host.partition",
        "host.move",
        "host.crash",
        "dns.slow",
        "dns.dead_address",
        "dns.hang",
    )
    plan = Plan(tuple(map(fault, (*kinds, "worker.kill"))))
    options = CellOptions(
        *(KvstoreTarget(workers=1), (), 2, 1),
        load=WorkloadOptions(clients=3, rate=20),
        floor=LoadFloor(0, 1, 1),
        given_plan=plan,
        available_within_s=30,
    )
    result = await run_cell(options, tmp_path, lambda _: None)
    assert result.verdict is Verdict.OK, result.report.findings
    assert len(read_history(result.history_path).availability) == 1 + 2 * len(plan.faults)


@pytest.mark.slow
async def test_missing_services_are_reported(tmp_path, monkeypatch):
    """The members get other faults than the monitor is told."""
    monkeypatch.setattr(availability, "HANG_DETECTION_S", {})
    path = tmp_path / "history.jsonl"
    async with Cluster(KvstoreTarget(), tmp_path, ClusterOptions()) as cluster:
        with Recorder(path, {}) as recorder:
            monitor = AvailabilityMonitor(cluster, recorder, 0.5)
            await monitor.start()
            monitor.fault_starts()
            await monitor.check_during(fault("worker.main_hang"), ["n1"])
            await cluster.pause(["n1", "n2"])
            await monitor.check_during(fault("disk.stall"), ["n1"])
            monitor.fault_starts()
            await monitor.check_during(fault("proc.kill"), ["n3"])  # overlaps, and is not checked
            await monitor.close()
    history = read_history(path)
    assert [bool(event.missing) for event in history.availability] == [False, True, True]
    found = check_availability(history).counts
    assert found.keys() == {Kind.WATCH_STALLED, Kind.LEASE_NOT_RENEWED, Kind.UNAVAILABLE}
