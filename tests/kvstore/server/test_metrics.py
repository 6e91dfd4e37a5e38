"""The series of etcd's dashboard and alert rules, next to a real etcd 3.7."""

from __future__ import annotations

import signal
import time
from pathlib import Path

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from tests.clusters import Cluster, MemberProcess, Program
from tests.interop import SETUP_BIN, require_program
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

SERIES = """
etcd_server_has_leader etcd_server_leader_changes_seen_total etcd_server_proposals_failed_total
etcd_server_proposals_pending etcd_server_proposals_committed_total etcd_server_slow_apply_total
etcd_server_proposals_applied_total etcd_server_quota_backend_bytes etcd_debugging_mvcc_keys_total
etcd_server_heartbeat_send_failures_total etcd_server_health_failures etcd_server_health_success
etcd_mvcc_db_total_size_in_bytes etcd_mvcc_db_total_size_in_use_in_bytes grpc_server_started_total
etcd_disk_wal_fsync_duration_seconds_bucket etcd_disk_backend_commit_duration_seconds_bucket
grpc_server_handled_total grpc_server_handling_seconds_bucket process_resident_memory_bytes
etcd_network_client_grpc_received_bytes_total etcd_network_client_grpc_sent_bytes_total
process_open_fds process_max_fds
"""


def samples(member: MemberProcess) -> list[Sample]:
    """Return the samples with the names on the page: for counters the parser would change them."""
    lines = httpx.get(f"http://{member.client}/metrics", timeout=30, verify=False).text.splitlines()
    comments = [line for line in lines if line.startswith("#")]
    assert len(comments) == len(set(comments))
    page = "\n".join(line for line in lines if not line.startswith("#"))
    return [sample for family in text_string_to_metric_families(page) for sample in family.samples]


def total(member: MemberProcess, name: str) -> float:
    return sum(sample.value for sample in samples(member) if sample.name == name)


@pytest.mark.interop
def test_names_labels_and_buckets_are_those_of_etcd(tmp_path: Path) -> None:
    etcd = Program("etcd", (require_program(str(SETUP_BIN / "etcd-3.7" / "etcd")),))
    found = []
    for program in (Program.kvstore(), etcd):
        with Cluster(program, tmp_path, 1, ["--metrics=extensive"]) as cluster:
            (member,) = cluster.members
            for key in ("YQ==", "YQ==", "Yg=="):
                httpx.post(
                    f"http://{member.client}/v3/kv/put", json={"key": key}, timeout=30, verify=False
                )
            assert total(member, "etcd_debugging_mvcc_keys_total") == 2
            assert total(member, "grpc_server_handling_seconds_count") == 3
            found.append(
                {
                    (sample.name, *sorted(sample.labels.items()))
                    for sample in samples(member)
                    if sample.name in SERIES.split()
                    and sample.labels.get("grpc_method", "Put") == "Put"
                }
            )
    assert found[0] == found[1]
    assert {name for name, *_ in found[0]} == set(SERIES.split())


def test_peers_and_failures(tmp_path: Path) -> None:
    with Cluster(Program.kvstore(), tmp_path, 2) as cluster:
        first, second = cluster.members
        trips = "etcd_network_peer_round_trip_time_seconds_count"
        wait_until_sync(lambda: all(total(each, trips) for each in cluster.members), 60)
        assert total(first, "etcd_network_active_peers") == 1

        def late_after_pause(member: MemberProcess) -> bool:
            member.process.send_signal(signal.SIGSTOP)
            time.sleep(0.3)
            member.process.send_signal(signal.SIGCONT)
            return total(member, "etcd_server_heartbeat_send_failures_total") > 0

        wait_until_sync(lambda: any(map(late_after_pause, cluster.members)), 30)
        cluster.kill(second)
        wait_until_sync(lambda: total(first, "etcd_server_has_leader") == 0, 30)
        wait_until_sync(lambda: total(first, "etcd_network_active_peers") == 0, 30)
        assert total(first, "etcd_network_disconnected_peers_total") >= 1
        failures = total(first, "etcd_server_health_failures")
        assert (
            httpx.get(f"http://{first.client}/health", timeout=30, verify=False).status_code == 503
        )
        assert total(first, "etcd_server_health_failures") == failures + 1
        assert (
            httpx.post(
                f"http://{first.client}/v3/lease/leases", timeout=30, verify=False
            ).status_code
            == 200
        )
