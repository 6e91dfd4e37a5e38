"""The resources that the main process and the workers of a member use."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

from prometheus_client import ProcessCollector
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

COMBINE: Final[dict[str, Callable[[list[float]], float]]] = {
    "process_open_fds": max,
    "process_max_fds": min,
    "process_start_time_seconds": min,
}
"""Other metrics are summed. Each process has its own limit of descriptors, and clients are refused
as soon as one process reaches it."""
ETCD_NAMES: Final = {"process_open_fds": "os_fd_used", "process_max_fds": "os_fd_limit"}
CPU: Final = "process_cpu_seconds"


class ProcessesCollector(Collector):
    """Reports the ``process_*`` metrics of all processes of a member as those of one."""

    def __init__(self, worker_pids: Callable[[], Sequence[int]]) -> None:
        self._worker_pids = worker_pids
        self._cpu_s = 0.0

    def collect(self) -> Iterable[Metric]:
        """Yield all metrics."""
        workers = self._worker_pids()
        yield GaugeMetricFamily("raftyard_workers", "Workers that are ready.", value=len(workers))
        by_name: dict[str, list[Metric]] = {}
        for pid in ("self", *workers):
            for metric in ProcessCollector(pid=partial(str, pid), registry=None).collect():
                by_name.setdefault(metric.name, []).append(metric)
        for name, metrics in by_name.items():
            value = COMBINE.get(name, sum)([metric.samples[0].value for metric in metrics])
            if name == CPU:  # A counter must not decrease when a worker ends.
                times = os.times()
                value += times.children_user + times.children_system
                value = self._cpu_s = max(self._cpu_s, value)
            first = metrics[0]
            first.samples = [first.samples[0]._replace(value=value)]
            yield first
            if name in ETCD_NAMES:
                yield GaugeMetricFamily(ETCD_NAMES[name], first.documentation, value=value)
