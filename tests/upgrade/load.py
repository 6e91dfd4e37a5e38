"""Clients of ``chaos`` that work side by side on one cluster while its members are upgraded.

Each workload has a history of its own, in which the log of the store also has the writes of the
others. So checkers that accept only a workload's own writes see only its own keys.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Any, ClassVar, Final

import attrs

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.durability import check_convergence, check_durability, check_explained
from chaos.checkers.linearizability import check_revisions
from chaos.checkers.verdict import CheckResult, Verdict
from chaos.cluster.cluster import Cluster
from chaos.history.format import History, Outcome
from chaos.history.reader import read_history
from chaos.history.recorder import Recorder
from chaos.report.checks import check_history
from chaos.workloads.base import Check, Setting, Workload, WorkloadOptions
from chaos.workloads.kv import KvWorkload
from chaos.workloads.leasing import LeaseWorkload
from chaos.workloads.locking import LockWorkload
from chaos.workloads.register import RegisterWorkload
from chaos.workloads.registry import find_workload
from chaos.workloads.watching import WatchWorkload
from examples.faults.inventory import Customers
from kvstore.client import AsyncClient
from tests.upgrade.cluster import PASSWORD, USER
from tests.waiting import wait_until

PROCESSES_APART: Final = 1_000_000
"""Written values contain the number of their process: each workload counts from another one."""


class _SignedIn(KvWorkload):
    """Clients that have a user, for when authentication is on."""

    first_process: ClassVar[int] = 0

    def connect(self, address: str, timeout_s: float) -> AsyncClient:
        """See ``Workload``."""
        return AsyncClient(
            address, timeout_s=timeout_s, dial_timeout_s=timeout_s, user=USER, password=PASSWORD
        )

    def new_process(self) -> int:
        """See ``Workload``."""
        return self.first_process + super().new_process()


class Registers(_SignedIn, RegisterWorkload):
    """Puts, compare-and-set transactions and linearizable reads."""

    defaults = WorkloadOptions(clients=3, rate=50.0, timeout_s=3.0)

    @classmethod
    def checks(cls) -> Sequence[Check]:
        """See ``Workload``."""

        def check_own_explained(history: History) -> CheckResult:
            return check_explained(_only(history, f"{cls.name}/"))

        return (check_durability, check_convergence, check_own_explained, check_revisions)


class Watches(_SignedIn, WatchWorkload):
    """Transactions of several puts, deletions, and watches that are cut off and resumed."""

    first_process = PROCESSES_APART
    defaults = WorkloadOptions(clients=2, keys=5, rate=30.0, timeout_s=3.0)
    floor = LoadFloor(ok_per_s=1.0)


class Leases(_SignedIn, LeaseWorkload):
    """Leases that are kept alive, revoked, or left to expire."""

    first_process = 2 * PROCESSES_APART
    defaults = WorkloadOptions(clients=2, rate=10.0, timeout_s=3.0)
    floor = LoadFloor(ok_per_s=1.0, writes=5, reads=1)


class Locks(_SignedIn, LockWorkload):
    """Lock holders that write with their fencing token."""

    first_process = 3 * PROCESSES_APART
    defaults = WorkloadOptions(clients=2, rate=10.0, timeout_s=3.0)
    floor = LoadFloor(ok_per_s=0.2, writes=3, reads=0)


class Sales(Customers):
    """Deliveries and sales, checked against a model of the machine."""

    name = "sales"
    defaults = WorkloadOptions(clients=3, rate=60.0, timeout_s=3.0)


KV: Final = ("Registers", "Watches", "Leases", "Locks")


def _only(history: History, prefix: str) -> History:
    """The history with the events of some keys."""
    watches = {
        name: [event for event in events if event.key.startswith(prefix)]
        for name, events in history.watches.items()
    }
    return attrs.evolve(history, watches=watches)


class Load:
    """Workloads that run on one cluster.

    Args:
        cluster: which is started, and empty.
        names: classes of this module.
        seed: of the clients' choices.
    """

    def __init__(self, cluster: Cluster, names: Sequence[str], seed: int) -> None:
        self._cluster = cluster
        self._names = names
        self._seed = seed
        self._workloads: list[Workload[Any]] = []
        self._running: list[asyncio.Task[None]] = []
        self.answered = 0
        """How many operations were answered; known after ``check``."""

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Have the clients work; at the end write down what every member tells of its state."""
        await self._set_up()
        try:
            self._running = [asyncio.create_task(each.run()) for each in self._workloads]
            yield
            await wait_until(
                lambda: not any(workload.untested_methods() for workload in self._workloads),
                60.0,
                "a result of each method",
            )
            for workload in self._workloads:
                workload.stop()
            await asyncio.gather(*self._running)
            await asyncio.gather(*(each.final_reads() for each in self._workloads))
            for workload in self._workloads:
                await workload.collect()
        finally:
            for task in self._running:
                task.cancel()
            await asyncio.gather(*self._running, return_exceptions=True)
            for workload in self._workloads:
                await workload.close()
                workload.setting.recorder.close({})

    def check(self) -> None:
        """Check every history.

        Raises:
            AssertionError: a promise was broken, or could not be checked.
        """
        for name in self._names:
            history = read_history(self._path(name))
            self.answered += sum(each.outcome is Outcome.OK for each in history.operations)
            report = check_history(history)
            told = "\n".join(f"{found.kind.value}: {found.text}" for found in report.findings)
            assert report.verdict is Verdict.OK, f"{name}, {self._path(name)}:\n{told}"

    async def _set_up(self) -> None:
        direct = self._cluster.direct_addresses
        words = {name: f"{__name__}:{name}" for name in self._names}
        kinds = {name: find_workload(word) for name, word in words.items()}
        prepared = await next(iter(kinds.values())).prepare(direct)
        for name, kind in kinds.items():
            header = {"workload": words[name], **prepared}
            recorder = Recorder(self._path(name), header)
            rng = Random(f"{self._seed}/{name}")
            setting = Setting(direct, direct, recorder, rng, kind.defaults, header)
            self._workloads.append(kind(setting))
        for workload in self._workloads:
            await workload.setup()

    def _path(self, name: str) -> Path:
        return self._cluster.directory / f"{name.lower()}.jsonl"
