"""Runs a workload in client processes, and shows its progress."""

from __future__ import annotations

import ctypes
import math
import multiprocessing
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any, Final, NamedTuple

import click

from consensus.cli.bench.driver import Calls, LoadPlan, merge, repeat
from consensus.cli.bench.workers import ANSWER_TIMEOUT_S, Worker, preload
from consensus.cli.bench.workload import Workload
from consensus.client.client import SyncClient
from consensus.codec import ValueCodec
from consensus.errors import ConfigError
from consensus.runtime.net.descriptors import raise_fd_limit

SUBMIT_S: Final = 0.05
"""The clients receive their schedules within this time."""


class Load(NamedTuple):
    """The size of a measurement. ``rate`` is for all clients together; 0 means no limit."""

    clients: int
    warmup_s: float
    seconds: float
    rate: float


class _Progress(ctypes.Structure):
    """The counts of one client, and the time of a Ctrl-C, in shared memory."""

    _fields_ = (("sent", ctypes.c_int64), ("failed", ctypes.c_int64), ("end_s", ctypes.c_double))


class _Session:
    """One client. Only this client writes its counts in ``progress``, so that needs no lock."""

    def __init__(
        self, connect: Callable[[], SyncClient], workload: Workload, place: int, progress: Any
    ) -> None:
        self._client = connect()
        self._codec = ValueCodec()
        self._workload = workload
        self._place = place
        self._progress = progress[place]
        self._clients = len(progress)

    def run(self, schedule: LoadPlan) -> Calls:
        return repeat(self, schedule, (Exception,), lambda: self._progress.end_s or math.inf)

    def __call__(self) -> None:
        number = self._progress.sent * self._clients + self._place
        self._progress.sent += 1
        try:
            self._workload.call(self._client, self._codec, self._place, number)
        except Exception:
            self._progress.failed += 1
            raise


def measure(
    connect: Callable[[], SyncClient], workload: Workload, load: Load
) -> tuple[Load, Calls]:
    """Run the clients; return the load that was measured, and its calls.

    After the warm-up, the first Ctrl-C only shortens the load.
    """
    raise_fd_limit()
    preload("consensus.cli.app", __name__)
    progress = multiprocessing.RawArray(_Progress, load.clients)
    with ExitStack() as running:
        workers = []
        for place in range(load.clients):
            try:
                workers.append(Worker(partial(_Session, connect, workload, place, progress)))
            except (OSError, EOFError) as error:
                raise ConfigError(f"cannot start {load.clients} clients: {error}") from None
            running.callback(workers[-1].stop)
        for worker in workers:  # the load begins when all sessions exist
            worker.submit(bool)
            worker.result()
        first_s = time.monotonic() + SUBMIT_S
        begin_s = first_s + load.warmup_s
        end_s = begin_s + load.seconds
        gap_s = 1 / load.rate if load.rate else 0
        for place, worker in enumerate(workers):
            schedule = LoadPlan(first_s + place * gap_s, begin_s, end_s, load.clients * gap_s)
            worker.submit(partial(_Session.run, schedule=schedule))
        try:
            _show_progress(progress, end_s)
        except KeyboardInterrupt:
            end_s = min(end_s, time.monotonic())
            if end_s <= begin_s:
                raise
            load = load._replace(seconds=max(0.001, round(end_s - begin_s, 3)))
            for client in progress:
                client.end_s = end_s
            click.echo("\nWaiting for the pending calls. Ctrl-C again drops the figures.", err=True)
        timeout_s = workload.options.timeout_s + ANSWER_TIMEOUT_S
        return load, merge(worker.result(timeout_s) for worker in workers)


def _show_progress(progress: Any, end_s: float) -> None:
    """Print a line each second, or each tenth of a long load if the lines go to a file."""
    step_s = 1 if sys.stderr.isatty() else max(1, (end_s - time.monotonic()) // 10)
    while (left_s := end_s - time.monotonic()) > 0:
        time.sleep(left_s % step_s)
        if sent := sum(client.sent for client in progress):
            failed = sum(client.failed for client in progress)
            counts = f"{sent:,} calls sent, {failed:,} failed"
            click.echo(f"{left_s - left_s % step_s:4.0f} s left, {counts}", err=True)
