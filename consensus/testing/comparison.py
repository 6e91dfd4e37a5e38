"""Compares the states of replicas at once. Members wait for a clock, which a test has stopped."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection, Mapping
from typing import Final

from consensus.errors import ConsensusError
from consensus.hosting.replica import Replica
from consensus.member.node import Node
from consensus.services.reports.differences import StateDifferences
from consensus.services.reports.table import MemberReport, ReportTable
from consensus.statemachine import Steps

CATCH_UP_S: Final = 2.0
HASH_TIMEOUT_S: Final = 10.0
POLL_S: Final = 0.002


def state_differences(replicas: Mapping[str, Replica], connected: Collection[str]) -> list[str]:
    """Return a problem for each part of the state that differs between members at one index.

    The ``connected`` members first get time to apply what one of them has applied.
    """
    if len(replicas) < 2:
        return []
    with contextlib.suppress(ConsensusError):  # a member has stopped meanwhile
        _catch_up([each for name, each in replicas.items() if name in connected])
    reports = {}
    for name, replica in replicas.items():
        with contextlib.suppress(ConsensusError, TimeoutError):  # it is paused or restores a state
            if report := replica._run(_report):
                reports[name] = report
    found: dict[str, str] = {}
    for name, report in reports.items():
        table = ReportTable(name)
        table.own, table.others = report, {k: each for k, each in reports.items() if k != name}
        found |= StateDifferences().update(table)
    return list(found.values())


def _catch_up(replicas: Collection[Replica]) -> None:
    index = max((each.status().applied_index for each in replicas), default=0)
    ends_s = time.monotonic() + CATCH_UP_S
    for replica in replicas:
        while (status := replica.status()).applied_index < index and time.monotonic() < ends_s:
            if status.halted or status.paused_index:
                break
            time.sleep(POLL_S)


async def _report(node: Node) -> MemberReport | None:
    group = node.group

    def steps() -> Steps[MemberReport | None]:
        if not group.machine.is_consistent():
            return None
        return (yield from group.monitor.report_steps(group.machine.applied_index))

    if not group.deduplicates:  # equal states of a plain machine may have different snapshots
        return None
    async with asyncio.timeout(HASH_TIMEOUT_S):
        return await node._applier.run_between_batches(steps())
