"""The examples of the guide, and scenarios, on real processes."""

import functools
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import requests

from chaos.api import CellFailed, ClusterFailed, Kind, ReplicaTarget, TargetUnavailable, check_cell
from chaos.pytest_plugin import chaos_cluster as chaos_cluster
from chaos.report.guide import guarantee_of
from chaos.shrink.runs import failed_run
from consensus import proxy
from consensus.launcher.ports import free_addresses
from examples.faults import test_failover as failover
from examples.faults import test_visits as visits
from tests.chaos.testing import targets
from tests.interop import SETUP_BIN, require_program

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize("example", [failover, visits], ids=["failover", "visits"])
def test_the_guide_shows_the_examples(example):
    assert Path(example.__file__).read_text() in (ROOT / "docs/chaos/CHAOS.md").read_text()


@pytest.mark.slow
def test_the_first_example_passes_in_a_users_project_under_xdist(tmp_path):
    (tmp_path / "checks").mkdir()
    shutil.copy(failover.__file__, tmp_path / "checks")
    plugins = ["-p", "chaos.pytest_plugin", "-p", "xdist.plugin"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *plugins, "-n1", f"--basetemp={tmp_path / 'temporary'}"],
        cwd=tmp_path,
        env={**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=200,
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_a_failover_through_toxiproxy(chaos_cluster):
    cluster = chaos_cluster(failover.Counter, proxy=require_program("toxiproxy-server"))
    assert "toxid" not in requests.get(f"http://{cluster.proxy_address}/version", timeout=30).text
    failover.test_failover(lambda _: cluster)
    with pytest.raises(TargetUnavailable, match="needs toxid"):
        cluster.inject("net.stall", "n1")


@pytest.mark.slow
def test_a_correct_web_service_passes(tmp_path):
    result = check_cell(
        visits.COMMAND, visits.Visitors, visits.Model, faults="kill", seconds=4, out=tmp_path
    )
    assert {"model", "convergence"} <= {check.checker for check in result.report.results}


@pytest.mark.slow
def test_a_stale_cache_of_a_web_service_is_found(tmp_path):
    def isolate_a_follower(cluster):
        cluster.isolate("n2" if cluster.leader() == "n1" else "n1")
        cluster.wait_for_calls(400, timeout_s=150)

    command = visits.COMMAND.replace("examples.web.fastapi_app", "tests.chaos.testing.stale_app")
    with pytest.raises(CellFailed) as failure:
        check_cell(
            command,
            visits.Visitors,
            visits.Model,
            faults=isolate_a_follower,
            seconds=2,
            out=tmp_path,
        )
    (report,) = tmp_path.glob("*/report.html")
    assert f"broken guarantee: {guarantee_of('model')}" in str(failure.value)
    assert f"report: {report}" in str(failure.value)
    with pytest.raises(TargetUnavailable, match="a scenario has injected its faults"):
        failed_run(report.parent)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("test_reads_are_fresh", Kind.STALE_READ),
        ("test_a_failover_loses_no_write", Kind.LOST_ELEMENT),
    ],
)
def test_the_limits_of_valkey_are_found(name, kind, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:{SETUP_BIN / 'valkey/bin'}")
    require_program("valkey-server")
    from examples.faults import test_valkey as example

    monkeypatch.setattr(example, "check_cell", functools.partial(check_cell, out=tmp_path))
    with pytest.raises(CellFailed) as failure:
        getattr(example, name)()
    assert kind in failure.value.result.report.violations
    assert kind.value in str(failure.value)


@pytest.mark.slow
def test_signals_reach_a_server_below_a_shell_and_unused_links_are_noticed(
    chaos_cluster, monkeypatch
):
    cluster = chaos_cluster(targets.Unconnected, nodes=2)
    cluster.pause("n1")
    cluster.kill("n2")
    cluster.heal()
    with pytest.raises(ClusterFailed, match="does not define leads"):
        cluster.leader()
    with pytest.raises(ValueError, match="'n3' is not a member"):
        cluster.kill("n3")
    monkeypatch.setattr("chaos.nemesis.injectors.base.Injector.evidence_timeout_s", 0.1)
    with pytest.raises(ClusterFailed, match="do not use the links"):
        cluster.isolate("n1")


@pytest.mark.slow
def test_a_connection_to_the_former_owner_of_a_port_is_no_use_of_a_link(chaos_cluster, monkeypatch):
    class FormerlyUsedPorts(targets.Unconnected):
        def link_address(self, *_):
            return free_addresses(1)[0]  # It leaves a closed connection on the port.

    cluster = chaos_cluster(FormerlyUsedPorts(), nodes=2)
    monkeypatch.setattr("chaos.nemesis.injectors.base.Injector.evidence_timeout_s", 0.1)
    with pytest.raises(ClusterFailed, match="do not use the links"):
        cluster.isolate("n1")


@pytest.mark.slow
def test_members_run_an_engine_of_the_user(chaos_cluster):
    engine = "examples.extending.shared_log:SharedLogEngine"
    cluster = chaos_cluster(ReplicaTarget(f"{failover.__name__}:Counter", engine), nodes=2)
    proxy(cluster.client("n1"), failover.Counter).add(2)
    cluster.kill("n1")  # With Raft, the other member would have no majority.
    assert proxy(cluster.client("n2"), failover.Counter).get() == 2


@pytest.mark.slow
def test_a_mistake_in_a_target_is_shown_at_its_line(chaos_cluster):
    with pytest.raises(ClusterFailed, match=r"membres.*targets\.py, line \d+"):
        chaos_cluster(targets.Misspelled)


@pytest.mark.slow
def test_a_cell_without_a_report_names_its_logs(tmp_path):
    with pytest.raises(ClusterFailed, match="exit code 1") as failure:
        check_cell("false {address} {members} {port}", visits.Visitors, visits.Model, out=tmp_path)
    (logs,) = tmp_path.glob("*/logs")
    assert failure.value.__notes__ == [f"the members' logs: {logs}"]
