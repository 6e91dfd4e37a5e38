"""The alert rules and the dashboard's queries, in Prometheus."""

from __future__ import annotations

import contextlib
import json
import re
import subprocess
from pathlib import Path

import httpx
import pytest
import yaml

from tests.clusters import Cluster, Program
from tests.interop import free_ports, require_program
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

MONITORING = Path(__file__).resolve().parents[2] / "deploy/monitoring"
ALERTS = MONITORING / "alerts.yaml"
RULES = yaml.safe_load(ALERTS.read_text())["groups"][0]["rules"]
IN_USE = "etcd_mvcc_db_total_size_in_use_in_bytes"


def histogram(name):
    return {
        f'{name}_bucket le="0.1"': ("0+100", "0"),
        f'{name}_bucket le="1"': ("0+100", "0+100"),
        f'{name}_bucket le="+Inf"': ("0+100", "0+100"),
    }


SERIES = {
    "MemberDown": {"up": ("1", "0")},
    "MajorityDown": {'up n="1"': ("0", "0"), 'up n="2"': ("1", "0"), 'up n="3"': ("1", "1")},
    "NoLeader": {"etcd_server_has_leader": ("1", "0")},
    "FrequentElections": {"etcd_server_leader_changes_seen_total": ("9", "0+1")},
    "ProposalsFailing": {"etcd_server_proposals_failed_total": ("0+1", "0+100")},
    "Overloaded": {"raftyard_proposals_rejected_total": ("5", "0+1")},
    "RequestsFailing": {
        'grpc_server_handled_total grpc_type="unary",grpc_code="OK"': ("0+100", "0+100"),
        'grpc_server_handled_total grpc_type="unary",grpc_code="Unavailable"': ("0+1", "0+10"),
    },
    "SlowDisk": histogram("etcd_disk_wal_fsync_duration_seconds"),
    "SlowNetwork": histogram("etcd_network_peer_round_trip_time_seconds"),
    "QuotaLow": {IN_USE: ("79", "81"), "etcd_server_quota_backend_bytes": ("100", "100")},
    "QuotaExhausted": {IN_USE: ("96", "96"), "etcd_server_quota_backend_bytes": ("-1", "100")},
    "DiskLow": {"raftyard_disk_low": ("0", "1")},
    "Fragmented": {IN_USE: ("6e8", "4e8"), "etcd_mvcc_db_total_size_in_bytes": ("1e9", "1e9")},
    "FileDescriptorsLow": {"os_fd_used": ("79", "81"), "os_fd_limit": ("100", "100")},
    "EventLoopBlocked": {"raftyard_event_loop_gap_seconds": ("0.1", "0.6")},
    "BackgroundTaskFailing": {"raftyard_background_task_failing": ("0", "1")},
    "CertificateProblem": {"raftyard_certificate_problems": ("0", "1")},
    "LogLinesLost": {"raftyard_log_lines_lost_total": ("5", "0+1")},
}
"""For each alert, "metric labels" with healthy and failing values: start + increase per minute."""


def rule_test(alert):
    series = []
    for selector, values in SERIES[alert.removeprefix("Kvstore")].items():
        metric, _, labels = selector.partition(" ")
        for job, value in zip(("kvstore-healthy", "kvstore-failing"), values, strict=True):
            series.append({"series": f'{metric}{{job="{job}",{labels}}}', "values": f"{value}x40"})
    check = {
        "expr": f'count by (job) (ALERTS{{alertname="{alert}", alertstate="firing"}})',
        "eval_time": "35m",
        "exp_samples": [{"labels": '{job="kvstore-failing"}', "value": 1}],
    }
    return {"interval": "1m", "input_series": series, "promql_expr_test": [check]}


def test_each_alert_fires_only_for_the_failing_cluster(tmp_path):
    promtool, file = require_program("promtool"), tmp_path / "tests.yaml"
    tests = [rule_test(rule["alert"]) for rule in RULES]
    file.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": tests}))
    subprocess.run([promtool, "check", "config", MONITORING / "prometheus.yaml"], check=True)
    subprocess.run([promtool, "test", "rules", file], check=True)


@contextlib.contextmanager
def prometheus(targets, directory):
    job = {"job_name": "kvstore", "scrape_interval": "2s", "static_configs": [{"targets": targets}]}
    (directory / "prometheus.yaml").write_text(yaml.safe_dump({"scrape_configs": [job]}))
    address = f"127.0.0.1:{free_ports(1)[0]}"
    flags = ["--config.file=prometheus.yaml", "--storage.tsdb.path=data"]
    command = [require_program("prometheus"), *flags, f"--web.listen-address={address}"]
    with subprocess.Popen(command, cwd=directory) as process:
        try:
            yield f"http://{address}/api/v1/query"
        finally:
            process.kill()


def test_real_members_have_data_for_every_panel_and_alert(tmp_path):
    dashboard = (MONITORING / "dashboard.json").read_text()
    for name, value in {"$job": "kvstore", "$instance": ".*", "$__rate_interval": "5m"}.items():
        dashboard = dashboard.replace(name, value)
    queries = [
        each["expr"] for panel in json.loads(dashboard)["panels"] for each in panel["targets"]
    ]
    queries += re.findall(r"\b(?:etcd|raftyard|os|grpc_server)_\w+", ALERTS.read_text())
    with (
        Cluster(Program.kvstore(), tmp_path, 2) as cluster,
        prometheus(cluster.endpoints, tmp_path) as url,
        httpx.Client() as client,
    ):

        def all_have_data():
            with contextlib.suppress(httpx.HTTPError):
                client.post(f"http://{cluster.endpoints[0]}/v3/kv/put", json={"key": "YQ=="})
                response = client.get(url, params={"query": queries[-1]}).raise_for_status()
                if response.json()["data"]["result"]:
                    queries.pop()
            return not queries

        with contextlib.suppress(AssertionError):
            wait_until_sync(all_have_data, 80)
        assert not queries, f"no data for {queries[-1]}"
