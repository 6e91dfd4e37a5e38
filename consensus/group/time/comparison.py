"""Compares the pending timers of the members, at the indexes at which they hash their states.

A difference is a warning. It can be harmless, it ends with the timers, and a rolling upgrade that
causes it must be able to continue. Members of release 0.3.0 report no timers.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from consensus.group.checks.monitor import TICK_S, Monitor
from consensus.group.checks.reports import REPORTED_HASHES
from consensus.machines.calls import decode_call
from consensus.machines.timers import Timer
from consensus.problems import Code, Problem

SLICE_TIMERS: Final = 200

FrozenTimers = tuple[int, Mapping[str, Sequence[Timer]]]
"""An index, and the timers of each machine at that index."""


def timer_hash(timer: Timer) -> int:
    """Return a hash without what a refactoring changes: numbers, defaults and names of classes."""
    arguments = decode_call(timer.call.encode()).arguments
    fields = timer.key, timer.is_date, timer.due_ms, timer.every_ms, timer.local, arguments
    digest = hashlib.blake2b(json.dumps(fields, sort_keys=True).encode(), digest_size=8).digest()
    return int.from_bytes(digest)


class TimerComparison:
    """Reports a hash for the timers of each command, and compares it with the others' reports.

    ``take_frozen`` returns the timers at the index of a new hash of the state, or None.
    """

    def __init__(self, monitor: Monitor, take_frozen: Callable[[], FrozenTimers | None]) -> None:
        self._monitor = monitor
        self._table = monitor.exchange.table
        self._take_frozen = take_frozen

    async def run(self) -> None:
        """Hash and report the timers, until cancelled."""
        self._monitor.exchange.listeners.append(self._compare)
        own = self._table.own
        while True:
            await asyncio.sleep(TICK_S)
            if (frozen := self._take_frozen()) is None:
                continue
            hashes = frozen[0], await self._hash(frozen[1])
            earlier = own.get("timers", [])
            if hashes not in earlier:
                own["timers"] = [*earlier, hashes][-REPORTED_HASHES:]
                own["version"] += 1
                if hashes[1] or (earlier and earlier[-1][1]):
                    self._monitor.exchange.request()

    async def _hash(self, machines: Mapping[str, Sequence[Timer]]) -> dict[str, int]:
        sums = Counter[str]()
        for machine, timers in machines.items():
            for first in range(0, len(timers), SLICE_TIMERS):
                began_s = time.thread_time()
                for timer in timers[first : first + SLICE_TIMERS]:
                    sums[f"{machine}.{timer.method}"] += timer_hash(timer)
                # The interval between two hashes grows with this cost.
                self._monitor.hasher.seconds += time.thread_time() - began_s
                await asyncio.sleep(0)
        return dict(sums)

    def _compare(self) -> None:
        table, problems = self._table, {}
        own = dict(table.own.get("timers", ()))
        for member, report in sorted(table.others.items()):
            theirs = dict(report.get("timers", ()))
            if not (index := max(own.keys() & theirs.keys(), default=0)):
                continue
            for command, _ in own[index].items() ^ theirs[index].items():
                if command.rpartition(".")[0] in table.own["program"].keys() & report["program"]:
                    problems[command] = Problem(
                        Code.TIMERS_DIFFER,
                        f"the pending timers of {command} differ from those of member "
                        f"{member} at index {index}, so the states may differ when they run. "
                        "Once all members run one release, let a command cancel or set them "
                        "again, or rebuild the member whose timers are wrong",
                        [command],
                    )
        self._monitor.reported.replace("pending timers", problems)
