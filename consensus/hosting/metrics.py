"""Prometheus metrics of a member."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate
from pathlib import Path
from typing import Final

from prometheus_client import CollectorRegistry, Metric, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.registry import Collector

from consensus.group.durable import CHECKPOINT_FILE, MACHINES_DIRECTORY
from consensus.hosting.runner import Runner
from consensus.machines.adapter import adapter_of
from consensus.machines.slow_calls import SLOW_CALL_S
from consensus.runtime.stats import Durations, EngineStats
from consensus.types import Role

CONTENT_TYPE: Final = b"text/plain; version=0.0.4; charset=utf-8"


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
    engine, calls = runner.node.engine, runner.link.stats
    return [
        up,
        *_member(runner),
        *_commands(runner),
        *_time(runner),
        _histogram("call_seconds", "Commands that this member has received.", calls.commands),
        _histogram("query_seconds", "Queries that this member has received.", calls.queries),
        *(_files(engine.data_directory) if engine.data_directory else ()),
        *_engine(engine.stats()),
    ]


def _time(runner: Runner) -> Iterator[Metric]:
    node, text = runner.node, "This member's wall clock minus the time of the group."
    yield GaugeMetricFamily("raftyard_clock_deviation_seconds", text, node.clock_deviation_s())
    pending = GaugeMetricFamily("raftyard_timers_pending", "Timers that wait.", labels=["machine"])
    for machine, timers in sorted(node.group.machine.schedule.timers.items()):
        pending.add_metric([machine], len(timers.pending))
    yield pending


def _histogram(name: str, text: str, durations: Durations) -> Metric:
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
        family = GaugeMetricFamily(f"raftyard_machine_{kind}_version", text, labels=["machine"])
        for machine, versions in status.versions.items():
            family.add_metric([machine], getattr(versions, kind))
        yield family
    yield CounterMetricFamily("raftyard_rebuilds", "Rebuilds from other members.", runner.rebuilds)


def _commands(runner: Runner) -> Iterator[Metric]:
    stats = runner.node.group.command_stats()
    only_name = adapter_of(runner.node.machine).default_name
    for column, (name, text) in enumerate(
        (
            ("commands", "Commands that this member has applied."),
            ("command_failures", "Applied commands that raised an exception."),
            ("command_seconds", "Time spent in commands."),
        )
    ):
        family = CounterMetricFamily(f"raftyard_{name}", text, labels=["machine", "command"])
        for (machine, command), values in sorted(stats.items()):
            family.add_metric([machine or only_name, command], values[column])
        yield family
    text = f"Commands and queries that took more than {SLOW_CALL_S:g} s."
    slow = CounterMetricFamily("raftyard_slow_calls", text, labels=["machine", "kind", "method"])
    for (machine, kind, method), count in sorted(runner.node.group.slow_calls().items()):
        slow.add_metric([machine or only_name, kind, method], count)
    yield slow


def _engine(stats: EngineStats) -> Iterator[Metric]:
    if (syncs := stats.log_syncs) is not None:
        yield _histogram("log_sync_seconds", "Log syncs.", syncs)
    for kind, name, text in (
        (GaugeMetricFamily, "connected", "1 while this member is connected to the peer."),
        (CounterMetricFamily, "sent_bytes", "Bytes sent to the peer."),
        (CounterMetricFamily, "received_bytes", "Bytes received from the peer."),
    ):
        family = kind(f"raftyard_peer_{name}", text, labels=["peer"])
        for peer, traffic in stats.peers.items():
            family.add_metric([peer], getattr(traffic, name))
        yield family
