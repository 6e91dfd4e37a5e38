"""Prometheus metrics of a member."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate
from typing import Final

from prometheus_client import CollectorRegistry, Metric, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.registry import Collector

from consensus.hosting.runner import Runner
from consensus.machines.adapter import adapter_of
from consensus.runtime.stats import EngineStats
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
    return [up, *_member(runner), *_commands(runner), *_engine(runner.node.engine.stats())]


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


def _engine(stats: EngineStats) -> Iterator[Metric]:
    if (syncs := stats.log_syncs) is not None:
        bounds = [*map(str, syncs.bounds_s), "+Inf"]
        buckets = list(zip(bounds, accumulate(syncs.counts), strict=True))
        yield HistogramMetricFamily("raftyard_log_sync_seconds", "Log syncs.", buckets, syncs.sum_s)
    for kind, name, text in (
        (GaugeMetricFamily, "connected", "1 while this member is connected to the peer."),
        (CounterMetricFamily, "sent_bytes", "Bytes sent to the peer."),
        (CounterMetricFamily, "received_bytes", "Bytes received from the peer."),
    ):
        family = kind(f"raftyard_peer_{name}", text, labels=["peer"])
        for peer, traffic in stats.peers.items():
            family.add_metric([peer], getattr(traffic, name))
        yield family
