"""The metrics of a member, under etcd's names where etcd has them, so that its dashboards work.

The parts of the server count in plain attributes, which are read when the page is requested:
requests do not pay for labels or locks.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

import attrs
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.registry import Collector

from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.security.certificates import CERTIFICATE_CODES
from consensus.runtime.serverlog.output import lost_log_lines
from consensus.runtime.stats import Durations
from consensus.types import EngineStatus, NodeId
from kvstore.apply.quota import DEFAULT_QUOTA_BYTES
from kvstore.errors import Code
from kvstore.rpc.context import ServerContext
from kvstore.rpc.downgrade import cluster_version
from kvstore.rpc.framing import Traffic
from kvstore.rpc.registry import Registry
from kvstore.server.loopmonitor import LoopMonitor
from kvstore.server.metrics_processes import ProcessesCollector
from kvstore.version import ETCD_VERSION
from kvstore.watch import WatchHub

HELP: Final = {
    "etcd_server_has_leader": "Whether or not a leader exists. 1 is existence, 0 is not.",
    "etcd_server_is_leader": "Whether or not this member is a leader.",
    "etcd_server_is_learner": "Whether or not this member is a learner.",
    "etcd_server_learner_promote_successes": (
        "The total number of successful learner promotions while this member is leader."
    ),
    "etcd_server_leader_changes_seen": "The number of leader changes seen.",
    "etcd_server_proposals_committed_total": "The total number of consensus proposals committed.",
    "etcd_server_proposals_applied_total": "The total number of consensus proposals applied.",
    "etcd_server_proposals_pending": "The current number of pending proposals to commit.",
    "etcd_server_proposals_failed": "The total number of failed proposals seen.",
    "etcd_server_health_success": "Requests to /health that have succeeded.",
    "etcd_server_health_failures": "Requests to /health that have failed.",
    "etcd_server_slow_apply": "Batches of commands that took more than 100 ms to apply.",
    "etcd_server_heartbeat_send_failures": "Heartbeats that the leader has sent too late.",
    "etcd_server_id": "Server or member ID in hexadecimal format. 1 for 'server_id'.",
    "etcd_server_version": (
        "Which version is running. 1 for 'server_version' label with current version."
    ),
    "etcd_cluster_version": (
        "Which version is running. 1 for 'cluster_version' label with current cluster version"
    ),
    "etcd_disk_wal_fsync_duration_seconds": "The latency distributions of fsync called by WAL.",
    "etcd_disk_backend_commit_duration_seconds": (
        "The latency distributions of commit called by backend."
    ),
    "etcd_network_peer_sent_bytes": "The total number of bytes sent to peers.",
    "etcd_network_peer_sent_failures": "The total number of send failures to peers.",
    "etcd_network_peer_received_bytes": "The total number of bytes received from peers.",
    "etcd_network_active_peers": "Whether this member is connected to a peer.",
    "etcd_network_disconnected_peers": "How often the connection to a peer was lost.",
    "etcd_network_peer_round_trip_time_seconds": "Round trip times to peers.",
    "etcd_debugging_mvcc_keys_total": "The number of keys at the current revision.",
    "etcd_server_quota_backend_bytes": "Current backend storage quota size in bytes.",
    "etcd_mvcc_db_total_size_in_bytes": (
        "Total size of the underlying database physically allocated in bytes."
    ),
    "etcd_mvcc_db_total_size_in_use_in_bytes": (
        "Total size of the underlying database logically in use in bytes."
    ),
    "etcd_debugging_mvcc_current_revision": "The current revision of store.",
    "etcd_debugging_mvcc_compact_revision": "The revision of the last compaction in store.",
    "etcd_mvcc_put": "Total number of puts seen by this member.",
    "etcd_mvcc_delete": "Total number of deletes seen by this member.",
    "etcd_mvcc_range": "Total number of ranges seen by this member.",
    "etcd_mvcc_txn": "Total number of txns seen by this member.",
    "etcd_debugging_mvcc_watch_stream_total": "Total number of watch streams.",
    "etcd_debugging_mvcc_watcher_total": "Total number of watchers.",
    "etcd_debugging_mvcc_events": "Total number of events sent by this member.",
    "raftyard_commands_waiting": "Writes that wait to be logged, because the window is full.",
    "raftyard_window_commands": "How many writes this member logs ahead of applying them.",
    "raftyard_proposals_rejected": (
        "Writes that this member has rejected without applying them, because it was overloaded."
    ),
    "raftyard_logins_rejected": "Logins that were rejected because too many were waiting.",
    "raftyard_watchers_fell_behind": ("How often a watcher was too slow and became unsynced."),
    "grpc_server_started": "Total number of RPCs started on the server.",
    "grpc_server_msg_received": "Total number of RPC stream messages received on the server.",
    "grpc_server_msg_sent": "Total number of gRPC stream messages sent by the server.",
    "grpc_server_handling_seconds": "Durations of RPCs.",
    "grpc_server_handled": (
        "Total number of RPCs completed on the server, regardless of success or failure."
    ),
    "etcd_network_client_grpc_received_bytes": (
        "The total number of bytes received from grpc clients."
    ),
    "etcd_network_client_grpc_sent_bytes": "The total number of bytes sent to grpc clients.",
    "raftyard_event_loop_gap_seconds": (
        "Longest time in the last 30 to 60 s that the event loop was blocked."
    ),
    "raftyard_event_loop_gap_max_seconds": (
        "Longest time since start that the event loop was blocked."
    ),
    "raftyard_background_task_failing": (
        "For each `task` in the background, whether it has failed and not recovered yet."
    ),
    "raftyard_background_task_failures": "How often each `task` in the background has failed.",
    "raftyard_certificate_expiry_timestamp_seconds": (
        "When the certificate or CA file of each `flag` expires."
    ),
    "raftyard_certificate_problems": "Certificate or CA files with each problem's `code`.",
    "raftyard_member_slow": "For each `cause`, whether it makes this member slow.",
    "raftyard_disk_low": "Whether the disk of the data directory is nearly full.",
    "raftyard_log_lines_lost": (
        "Log lines that were dropped because an output could not be written."
    ),
}

CODE_NAMES: Final = {code: code.name.title().replace("_", "") for code in Code} | {Code.OK: "OK"}
SAMPLES_PER_ITERATION: Final = 200
"""Samples of a large metric that one event loop iteration formats."""


class ServerMetrics:
    """Reads the metrics of a running member."""

    def __init__(
        self,
        context: ServerContext,
        registry: Registry,
        traffic: Traffic,
        monitor: LoopMonitor,
        hub: WatchHub,
        tasks: TaskSupervisor,
    ) -> None:
        self._context = context
        self._registry = registry
        self._traffic = traffic
        self._monitor = monitor
        self._hub = hub
        self._tasks = tasks
        self._leader: NodeId | None = None
        self._leader_changes = 0
        self.worker_pids: Callable[[], Sequence[int]] = tuple
        self._processes = ProcessesCollector(lambda: self.worker_pids())

    def update_status(self, status: EngineStatus) -> None:
        """Count changes of the leader."""
        if status.leader not in (None, self._leader):
            self._leader_changes += 1
        self._leader = status.leader

    async def render(self) -> tuple[bytes, bytes]:
        """Return the metrics page and its content type."""
        page = []
        for metric in [*self.collect(), *self._processes.collect()]:
            samples = metric.samples
            for start in range(0, len(samples) or 1, SAMPLES_PER_ITERATION):
                metric.samples = samples[start : start + SAMPLES_PER_ITERATION]
                text = generate_latest(_Collected(metric))
                page.append(text.split(b"\n", 2)[2] if start else text)  # HELP and TYPE only once
                if len(samples) > SAMPLES_PER_ITERATION:
                    await asyncio.sleep(0)
        return b"".join(page), CONTENT_TYPE_LATEST.encode()

    def collect(self) -> Iterable[Metric]:
        """Yield all metrics."""
        yield from self._raft()
        yield from self._disk()
        yield self._slowness()
        yield from self._peers()
        yield from self._store()
        yield from self._watch()
        yield from self._grpc()
        yield from self._event_loop()
        yield from self._background()
        yield from self._certificates()

    def _raft(self) -> Iterator[Metric]:
        context = self._context
        status = context.node.status()
        engine = status.engine
        yield gauge("etcd_server_has_leader", engine.leader is not None)
        yield gauge("etcd_server_is_leader", engine.leader == engine.node_id)
        yield gauge("etcd_server_is_learner", context.is_learner)
        yield gauge("etcd_server_learner_promote_successes", context.learners_promoted)
        yield counter("etcd_server_leader_changes_seen", self._leader_changes)
        # etcd has these five as gauges, or as counters without the suffix of OpenMetrics.
        yield gauge("etcd_server_proposals_committed_total", engine.commit_index)
        yield gauge("etcd_server_proposals_applied_total", status.applied_index)
        yield gauge("etcd_server_proposals_pending", status.pending_proposals)
        yield gauge("etcd_server_health_success", context.health_successes)
        yield gauge("etcd_server_health_failures", context.health_failures)
        yield counter("etcd_server_slow_apply", context.machine.slow_applies)
        yield counter("etcd_server_proposals_failed", context.proposals_failed)
        yield counter("raftyard_proposals_rejected", status.rejected_commands)
        yield gauge("raftyard_commands_waiting", status.waiting_commands)
        yield gauge("raftyard_window_commands", status.window)
        yield counter("raftyard_logins_rejected", context.logins_rejected)
        yield label("etcd_server_id", "server_id", f"{context.identity.member_id:x}")
        yield label("etcd_server_version", "server_version", ETCD_VERSION)
        cluster = cluster_version(context).rpartition(".")[0]
        yield label("etcd_cluster_version", "cluster_version", cluster)

    def _disk(self) -> Iterator[Metric]:
        yield gauge("raftyard_disk_low", bool(self._context.space.problems))
        syncs = self._context.node.engine.stats().log_syncs
        if syncs is not None:
            yield histogram("etcd_disk_wal_fsync_duration_seconds", syncs)
        commits = self._context.machine.commits
        yield histogram("etcd_disk_backend_commit_duration_seconds", commits)

    def _slowness(self) -> Metric:
        slow = gauges("raftyard_member_slow", ["cause"])
        current = self._context.node.status().slow_cause
        for cause in "disk", "commands", "descriptors":
            slow.add_metric([cause], float(cause == current))
        return slow

    def _peers(self) -> Iterator[Metric]:
        stats, local = self._context.node.engine.stats(), f"{self._context.identity.member_id:x}"
        sent = counters("etcd_network_peer_sent_bytes", ["To"])
        failed = counters("etcd_network_peer_sent_failures", ["To"])
        received = counters("etcd_network_peer_received_bytes", ["From"])
        active = gauges("etcd_network_active_peers", ["Local", "Remote"])
        disconnected = counters("etcd_network_disconnected_peers", ["Local", "Remote"])
        round_trips = histograms("etcd_network_peer_round_trip_time_seconds", ["To"])
        for node, traffic in stats.peers.items():
            sent.add_metric([node], traffic.sent_bytes)
            failed.add_metric([node], traffic.send_failures)
            received.add_metric([node], traffic.received_bytes)
            active.add_metric([local, node], traffic.connected)
            disconnected.add_metric([local, node], traffic.disconnects)
            add_durations(round_trips, [node], traffic.round_trips)
        yield from (sent, failed, received, active, disconnected, round_trips)
        yield counter("etcd_server_heartbeat_send_failures", stats.late_heartbeats)

    def _store(self) -> Iterator[Metric]:
        machine = self._context.machine
        store = machine.store
        yield gauge("etcd_server_quota_backend_bytes", machine.quota_bytes or DEFAULT_QUOTA_BYTES)
        yield gauge("etcd_mvcc_db_total_size_in_bytes", machine.db_size)
        yield gauge("etcd_mvcc_db_total_size_in_use_in_bytes", machine.db_size_in_use)
        yield gauge("etcd_debugging_mvcc_current_revision", store.current_revision)
        yield gauge("etcd_debugging_mvcc_compact_revision", store.compact_revision)
        yield gauge("etcd_debugging_mvcc_keys_total", store.key_count)
        yield counter("etcd_mvcc_put", store.operations.puts)
        yield counter("etcd_mvcc_delete", store.operations.deletes)
        yield counter("etcd_mvcc_range", store.operations.ranges)
        yield counter("etcd_mvcc_txn", store.operations.txns)

    def _watch(self) -> Iterator[Metric]:
        stats = self._hub.stats
        yield gauge("etcd_debugging_mvcc_watch_stream_total", stats.streams)
        yield gauge("etcd_debugging_mvcc_watcher_total", stats.watchers)
        yield counter("etcd_debugging_mvcc_events", stats.events_sent)
        yield counter("raftyard_watchers_fell_behind", stats.marked_unsynced)

    def _grpc(self) -> Iterator[Metric]:
        names = ["grpc_type", "grpc_service", "grpc_method"]
        started = counters("grpc_server_started", names)
        received = counters("grpc_server_msg_received", names)
        sent = counters("grpc_server_msg_sent", names)
        handled = counters("grpc_server_handled", [*names, "grpc_code"])
        durations = histograms("grpc_server_handling_seconds", names)
        for method in self._registry.methods.values():
            labels = [method.kind.value, method.service, method.name]
            started.add_metric(labels, method.stats.started)
            received.add_metric(labels, method.stats.received)
            sent.add_metric(labels, method.stats.sent)
            for code, name in CODE_NAMES.items():  # Zeros too: a rate needs an earlier sample.
                handled.add_metric([*labels, name], method.stats.handled.get(code, 0))
            if method.stats.durations is not None:
                add_durations(durations, labels, method.stats.durations)
        yield from (started, received, sent, handled)
        if durations.samples:
            yield durations
        yield counter("etcd_network_client_grpc_received_bytes", self._traffic.received_bytes)
        yield counter("etcd_network_client_grpc_sent_bytes", self._traffic.sent_bytes)

    def _event_loop(self) -> Iterator[Metric]:
        yield gauge("raftyard_event_loop_gap_seconds", self._monitor.gap_s)
        yield gauge("raftyard_event_loop_gap_max_seconds", self._monitor.gap_max_s)

    def _certificates(self) -> Iterator[Metric]:
        certificates = self._context.certificates
        ends = gauges("raftyard_certificate_expiry_timestamp_seconds", ["flag"])
        for flag, expiry in certificates.expiries().items():
            ends.add_metric([flag], expiry.end_s)
        codes = [problem.code for problem in certificates.problems()]
        problems = gauges("raftyard_certificate_problems", ["code"])
        for code in CERTIFICATE_CODES:
            problems.add_metric([code.value], codes.count(code))
        yield from (ends, problems)

    def _background(self) -> Iterator[Metric]:
        failing = gauges("raftyard_background_task_failing", ["task"])
        failures = counters("raftyard_background_task_failures", ["task"])
        for task, health in self._tasks.health.items():
            failing.add_metric([task], float(health.failures_in_a_row > 0))
            failures.add_metric([task], health.failures)
        yield from (failing, failures)
        yield counter("raftyard_log_lines_lost", lost_log_lines())


def gauge(name: str, value: float) -> Metric:
    """Return a gauge without labels."""
    return GaugeMetricFamily(name, HELP[name], value=float(value))


def gauges(name: str, labels: list[str]) -> GaugeMetricFamily:
    """Return a gauge with labels, still without samples."""
    return GaugeMetricFamily(name, HELP[name], labels=labels)


def counter(name: str, value: float) -> Metric:
    """Return a counter without labels; its sample is named ``name`` + "_total"."""
    return CounterMetricFamily(name, HELP[name], value=float(value))


def counters(name: str, labels: list[str]) -> CounterMetricFamily:
    """Return a counter with labels, still without samples."""
    return CounterMetricFamily(name, HELP[name], labels=labels)


def histogram(name: str, durations: Durations) -> Metric:
    """Return a histogram of seconds."""
    family = histograms(name, [])
    add_durations(family, [], durations)
    return family


def histograms(name: str, labels: list[str]) -> HistogramMetricFamily:
    """Return a histogram with labels, still without samples."""
    return HistogramMetricFamily(name, HELP[name], labels=labels)


def add_durations(family: HistogramMetricFamily, labels: list[str], durations: Durations) -> None:
    """Add the samples for one set of label values."""
    bounds = (*(f"{bound:g}" for bound in durations.bounds_s), "+Inf")
    buckets = list(zip(bounds, itertools.accumulate(durations.counts), strict=True))
    family.add_metric(labels, buckets, durations.sum_s)


def label(name: str, key: str, value: str) -> Metric:
    """Return a gauge of 1 whose information is in a label."""
    family = gauges(name, [key])
    family.add_metric([value], 1.0)
    return family


@attrs.frozen
class _Collected(Collector):
    """A part of one metric, for ``generate_latest``."""

    metric: Metric

    def collect(self) -> Iterable[Metric]:
        return (self.metric,)
