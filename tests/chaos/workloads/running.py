"""Runs one workload on a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import attrs

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.bank import check_bank
from chaos.cluster.cluster import Cluster
from chaos.cluster.targets.base import Api
from chaos.history.reader import read_history
from chaos.history.recorder import Recorder
from chaos.report.checks import Report, check_history
from chaos.workloads.base import Setting, Workload
from chaos.workloads.transactions import BankWorkload
from kvstore.client import AsyncClient
from tests.waiting import wait_until

SECONDS = 1.5
ANY_LOAD = LoadFloor(ok_per_s=0.0, writes=1, reads=0)


async def run_workload(
    cluster: Cluster,
    kind: type[Workload[Any]],
    path: Path,
    until: Callable[[Workload[Any]], bool],
) -> Report:
    """Run a workload on a cluster with other workloads' keys, and check its history."""
    header: dict[str, Any] = {"workload": kind.name}
    if kind.api is Api.KV:
        async with AsyncClient([*cluster.direct_addresses.values()], timeout_s=20.0) as client:
            header["base_revision"] = (await client.range("none")).header.revision
    if check_bank in kind.checks():
        header["bank"] = BankWorkload.terms()
    load = attrs.evolve(kind.defaults, timeout_s=5.0)
    with Recorder(path, header) as recorder:
        addresses = cluster.client_addresses, cluster.direct_addresses
        workload = kind(Setting(*addresses, recorder, Random(7), load, header))
        try:
            await workload.setup()
            running = asyncio.create_task(workload.run())
            await asyncio.wait({running}, timeout=SECONDS)
            await wait_until(lambda: running.done() or until(workload), 40.0, kind.name)
            workload.stop()
            await running
            await workload.final_reads()
            await workload.collect()
        finally:
            await workload.close()
        recorder.close({})
    return check_history(read_history(path), ANY_LOAD)
