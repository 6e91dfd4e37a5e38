"""Prometheus metrics of a member."""

from __future__ import annotations

import contextlib
import os
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from operator import attrgetter
from pathlib import Path
from typing import Any

from prometheus_client import CollectorRegistry, Metric, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.registry import Collector

from consensus.group.durable import CHECKPOINT_FILE, MACHINES_DIRECTORY
from consensus.hosting.runner import Runner
from consensus.machines.calls.slow_calls import SLOW_CALL_S
from consensus.report import CommandCounts, GroupReport, Histogram, MemberDetails, recent_failures
from consensus.runtime.stats import Durations, EngineStats
from consensus.types import Role


class MemberCollector(Collector):
    """A collector for ``prometheus_client`` that calls ``read`` at each scrape."""

    def __init__(self, read: Callable[[], Iterable[Metric]]) -> None:
        self._read = read

    def collect(self) -> Iterable[Metric]:
        return self._read()

    def describe(self) -> Iterable[Metric]:
        """Return nothing, so that it can be registered before the member starts."""
        return ()

    def text(self) -> bytes:
        """Return the metrics in the text format of Prometheus."""
        registry = CollectorRegistry()
        registry.register(self)
        return generate_latest(registry)


def read_metrics(runner: Runner | None) -> list[Metric]:
    """Return the metrics, on the member's event loop; ``runner`` is None if it does not run."""
    is_up = runner is not None and runner.is_live
    up = GaugeMetricFamily("raftyard_up", "1 unless the member has halted or stopped.", is_up)
    if runner is None:
        return [up]
    engine, report, own = runner.node.engine, runner.reporter.report(), runner.reporter.details()
    deviation = "This member's wall clock minus the time of the group."
    return [
        up,
        *_member(runner),
        *_protection(runner),
        *_calls(runner, own),
        *_group(report, own),
        _family("clock_deviation_seconds", deviation, [(runner.node.clock_deviation_s(),)]),
        _histogram("call_seconds", "Commands that this member has received.", own.call_seconds),
        _histogram("query_seconds", "Queries that this member has received.", own.query_seconds),
        *(_files(engine.data_directory) if engine.data_directory else ()),
        *_engine(engine.stats()),
    ]


def _protection(runner: Runner) -> Iterator[Metric]:
    if runner.certificates is not None:
        ends = [(flag, each.end_s) for flag, each in runner.certificates.expiries().items()]
        text = "When a certificate or CA file in use expires."
        yield _family("certificate_expiry_timestamp_seconds", text, ends, "flag")
    if (accepted := runner.accepted_secret) is not None:
        text = "Open connections that use the accepted secret or its credentials."
        yield _family("accepted_secret_connections", text, [(accepted.connections,)])
        text = "When a connection has last used the accepted secret."
        yield _family("accepted_secret_last_use_timestamp_seconds", text, [(accepted.last_use_s,)])


def _histogram(name: str, text: str, durations: Durations | Histogram) -> Metric:
    bounds = [*map(str, durations.bounds_s), "+Inf"]
    buckets = list(zip(bounds, accumulate(durations.counts), strict=True))
    return HistogramMetricFamily(f"raftyard_{name}", text, buckets, durations.sum_s)


def _files(directory: Path) -> Iterator[Metric]:
    """Yield the sizes of files, because measuring objects in memory would delay commands."""
    snapshots = _stats(directory, "snap/*.snap", "snapshot.dump")
    saved = _stats(directory, CHECKPOINT_FILE) or snapshots[-1:]
    for name, text, files in (
        (
            "state",
            "Size of the last snapshot, and of the machines on disk.",
            [*saved, *_stats(directory, f"{MACHINES_DIRECTORY}/*/*")],
        ),
        ("log", "Size of the log's files.", _stats(directory, "wal/*", "log-*.seg")),
        ("snapshots", "Size of all snapshots that are kept.", snapshots),
    ):
        yield GaugeMetricFamily(f"raftyard_{name}_bytes", text, sum(each.st_size for each in files))
    for each in saved:
        age_s = max(0, time.time() - each.st_mtime)
        yield GaugeMetricFamily("raftyard_snapshot_age_seconds", "Of the last snapshot.", age_s)


def _stats(directory: Path, *patterns: str) -> list[os.stat_result]:
    """Return the status of the matching files, in the order of their names."""
    found = []
    for path in sorted(path for pattern in patterns for path in directory.glob(pattern)):
        with contextlib.suppress(OSError):  # it was removed meanwhile
            found.append(path.stat())
    return found


def _member(runner: Runner) -> Iterator[Metric]:
    status = runner.status()
    engine = status.engine
    learners = sum(member.learner for member in engine.members)
    for name, text, value in (
        ("problems", "Problems in the member's status.", len(status.problems)),
        ("has_leader", "1 if the member knows a leader.", engine.leader is not None),
        ("is_leader", "1 if the member leads.", engine.role is Role.LEADER),
        ("term", "The current term.", engine.term),
        ("commit_index", "Index of the last committed command.", engine.commit_index),
        ("applied_index", "Index of the last applied command.", status.applied_index),
        ("proposals_pending", "Commands whose callers wait.", status.pending_proposals),
        ("voters", "Members with a vote.", len(engine.members) - learners),
        ("learners", "Members without a vote.", learners),
    ):
        yield GaugeMetricFamily(f"raftyard_{name}", text, value)
    for kind, text in (
        ("active", "The version that the group has activated."),
        ("declared", "The version of this member's class."),
    ):
        samples = ((machine, getattr(each, kind)) for machine, each in status.versions.items())
        yield _family(f"machine_{kind}_version", text, samples, "machine")
    yield CounterMetricFamily("raftyard_rebuilds", "Rebuilds from other members.", runner.rebuilds)


def _family(name: str, text: str, samples: Iterable[tuple[Any, ...]], labels: str = "") -> Metric:
    """Return a gauge, or a counter for a name with ``_total``.

    Each sample has the values of the labels, and then its own. It is omitted if that is None.
    """
    kind = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
    family = kind(f"raftyard_{name}", text, labels=labels.split())
    for *values, value in samples:
        if value is not None:
            family.add_metric(values, value)
    return family


def _fields(
    records: Sequence[object], labels: Mapping[str, str], *metrics: tuple[str, str, str]
) -> Iterator[Metric]:
    """Yield a metric for each name, field and text; ``labels`` has the field of each label."""
    for name, field, text in metrics:
        samples = map(attrgetter(*labels.values(), field), records)
        yield _family(name, text, samples, " ".join(labels))


def _calls(runner: Runner, own: MemberDetails) -> Iterator[Metric]:
    # Each series begins with 0, because Prometheus does not count a first sample as an increase.
    commands = {
        (machine, method.name): CommandCounts(machine, method.name, 0, 0, 0, 0.0)
        for machine, adapter in runner.node.group.router.with_methods.items()
        for method in adapter.table
        if method.mark.kind == "command"
    }
    commands |= {(counts.machine, counts.command): counts for counts in own.commands}
    yield from _fields(
        list(commands.values()),
        {"machine": "machine", "command": "command"},
        ("commands_total", "calls", "Commands that this member has applied."),
        ("command_failures_total", "failures", "Applied commands that raised an exception."),
        ("command_errors_total", "errors", "The failures other than Refused."),
        ("command_seconds_total", "seconds", "Time spent in commands."),
    )
    yield from _fields(
        own.slow_calls,
        {"machine": "machine", "kind": "kind", "method": "method"},
        ("slow_calls_total", "count", f"Commands and queries of more than {SLOW_CALL_S:g} s."),
    )


def _group(report: GroupReport, own: MemberDetails) -> Iterator[Metric]:
    yield from _fields(
        report.members,
        {"member": "name"},
        ("member_reachable", "reachable", "1 if the member answers its peers."),
        ("member_lag", "lag", "Committed commands that the member has not applied."),
    )
    yield from _fields(
        report.consumers,
        {"machine": "machine", "consumer": "name"},
        ("consumer_lag", "lag", "Events that the consumer has not handled."),
        ("consumer_stalled_seconds", "stalled_s", "How long it has had events and handled none."),
        ("consumer_missed_events", "missed", "Events that were dropped before it handled them."),
    )
    yield _family("timers_pending", "Timers that wait.", report.timers_pending.items(), "machine")
    problems = Counter(
        (it.code.value, it.severity.value) for it in (*own.problems, *report.group_warnings())
    )
    samples = ((*labels, count) for labels, count in problems.items())
    yield _family("problem", "Problems of this member and of its group.", samples, "code severity")
    intervals_s = [each.backup.interval_s for each in report.details.values() if each.backup]
    for name, text, value in (
        ("tolerated_failures", "Further voters that may fail.", report.tolerated_failures),
        ("timers_failing", "Timers whose last run has failed.", len(recent_failures(report))),
        ("leader_priority", "This member's priority.", own.leader_priority),
        (
            "backup_age_seconds",
            "Of the group's newest scheduled backup.",
            report.last_backup and report.last_backup[1],
        ),
        ("backup_interval_seconds", "The group's shortest.", min(intervals_s, default=None)),
        ("backup_failures_total", "Of this member's schedule.", own.backup and own.backup.failures),
    ):
        yield _family(name, text, [(value,)])


def _engine(stats: EngineStats) -> Iterator[Metric]:
    if (syncs := stats.log_syncs) is not None:
        yield _histogram("log_sync_seconds", "Log syncs.", syncs)
    for name, text in (
        ("connected", "1 while this member is connected to the peer."),
        ("sent_bytes_total", "Bytes sent to the peer."),
        ("received_bytes_total", "Bytes received from the peer."),
    ):
        value = attrgetter(name.removesuffix("_total"))
        samples = ((peer, value(traffic)) for peer, traffic in stats.peers.items())
        yield _family(f"peer_{name}", text, samples, "peer")
