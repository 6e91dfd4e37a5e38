"""A cluster of real processes whose faults a test scripts with blocking calls."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections.abc import Coroutine, Iterator
from pathlib import Path
from random import Random
from typing import Any, Final, TypeVar

from chaos.cluster.cluster import POLL_S, Cluster, ClusterFailed
from chaos.cluster.targets.base import Api, Feature, Target, TargetUnavailable
from chaos.history.format import Outcome
from chaos.history.recorder import Recorder
from chaos.nemesis.injectors import INJECTORS
from chaos.nemesis.injectors.base import Injector
from chaos.nemesis.plan import fault_of
from chaos.nemesis.runner import wait_for_evidence
from chaos.testing.arguments import as_target, cluster_options
from chaos.testing.loop import background_loop, result_of
from consensus import SyncClient

TIMEOUT_S: Final = 60.0

_PLANNED_FEATURES: Final = {Feature.CLOCK, Feature.HOSTS, Feature.LOSSY_DISK, Feature.MEMBERSHIP}
"""A cluster prepares these before its start, so only a plan can use them."""

T = TypeVar("T")


class Scenario:
    """A running cluster, which the fixture ``chaos_cluster`` or ``check_cell`` gives to a test.

    Members are named "n1", "n2" and so on. A method that injects a fault returns when the fault
    has a visible effect. The fault lasts until ``heal``. Methods that wait raise ``ClusterFailed``
    when their time is over.
    """

    def __init__(
        self, cluster: Cluster, recorder: Recorder, loop: asyncio.AbstractEventLoop
    ) -> None:
        self._cluster = cluster
        self._recorder = recorder
        self._loop = loop
        self._numbers = itertools.count(1)
        self._active: dict[int, Injector] = {}
        self._clients: list[SyncClient] = []

    @property
    def members(self) -> tuple[str, ...]:
        """The names of all members."""
        return self._cluster.members

    @property
    def proxy_address(self) -> str:
        """The "host:port" of Toxiproxy's API. Its proxies are "n1-to-n2", "client-to-n1" etc."""
        return self._cluster.proxies.address

    def address(self, member: str, source: str = "client") -> str:
        """Return the "host:port" on which clients, or the member ``source``, reach a member."""
        link = f"{source}-to-{member}"
        if link not in self._cluster.link_addresses:
            raise ValueError(f"there is no link {link}; the members are {', '.join(self.members)}")
        return self._cluster.link_addresses[link]

    def client(self, *members: str) -> SyncClient:
        """Return a client of the machines in these members, or in all. It closes with the test."""
        target = self._cluster.target
        if target.api is not Api.MACHINE:
            raise TargetUnavailable(f"{target.name} has no machines; connect to address(member)")
        self._check_names(members)
        addresses = self._cluster.client_addresses
        if target.has_api_port:  # The links of clients lead to the program's own API.
            addresses = self._cluster.direct_addresses
        self._clients.append(SyncClient([addresses[member] for member in members or self.members]))
        return self._clients[-1]

    def leader(self, *, other_than: str = "", timeout_s: float = TIMEOUT_S) -> str:
        """Wait until a member leads, and return its name.

        Args:
            other_than: a former leader, which may not know yet that it was replaced.
        """
        candidates = [member for member in self.members if member != other_than]
        return self._run(self._cluster.leader(timeout_s, candidates))

    def isolate(self, *members: str) -> None:
        """Cut the links between these members and all others. Clients still reach them."""
        self.inject("net.partition", *members, mode="close")

    def kill(self, *members: str) -> None:
        """Send SIGKILL to these members. ``heal`` starts them again."""
        self.inject("proc.kill", *members)

    def pause(self, *members: str) -> None:
        """Send SIGSTOP to these members. ``heal`` resumes them."""
        self.inject("proc.pause", *members)

    def inject(self, kind: str, *members: str, **options: str | float | bool) -> None:
        """Start a fault of ``chaos plan --list``: ``inject("net.latency", "n1", delay_ms=200)``.

        Raises:
            TargetUnavailable: this cluster does not support the fault.
            ValueError: the fault, an option or a member does not exist.
        """
        if not members:
            raise ValueError(f"name the members that {kind} affects")
        self._check_names(members)
        fault = fault_of({"kind": kind, "at": 0, "for": 0, **options})
        if fault.wants & _PLANNED_FEATURES:
            raise TargetUnavailable(f"a scenario cannot inject {kind}; use faults= of check_cell")
        lacking = fault.wants - self._cluster.target.provides
        if self._cluster.is_toxid:
            lacking -= {Feature.TOXID}
        if lacking:
            names = ", and ".join(sorted(feature.value for feature in lacking))
            raise TargetUnavailable(f"{kind} needs {names}")
        number = next(self._numbers)
        rng = Random(f"{self._cluster.options.seed}/fault/{number}")
        injector = INJECTORS[kind](self._cluster, fault, list(members), rng, self._recorder)
        self._run(self._start(number, injector))

    def heal(self, timeout_s: float = TIMEOUT_S) -> None:
        """End all faults, and wait until every member serves."""
        self._run(self._end_faults())
        self._run(self._cluster.recover())
        self._run(self._cluster.wait_serving(timeout_s))

    def wait_for_calls(self, count: int, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until so many further calls of the workload of ``check_cell`` have succeeded."""
        outcomes = self._recorder.outcomes
        before = outcomes[Outcome.OK]
        deadline = time.monotonic() + timeout_s
        while (done := outcomes[Outcome.OK] - before) < count:
            if time.monotonic() > deadline:
                raise ClusterFailed(f"{done} of {count} calls succeeded in {timeout_s:g} s")
            self._run(asyncio.sleep(POLL_S))

    def __enter__(self) -> Scenario:
        return self

    def __exit__(self, *_: object) -> None:
        try:
            if not self._cluster.is_stopped:
                self._run(self._end_faults())
        finally:
            for client in self._clients:
                client.close()

    async def _start(self, number: int, injector: Injector) -> None:
        kind = injector.fault.kind
        label = f"{kind} of {', '.join(injector.targets)}"
        self._recorder.fault(kind, "start", injector.targets, label, number=number)
        await injector.start()
        self._active[number] = injector
        evidence = await wait_for_evidence(injector, time.monotonic())
        self._recorder.fault(kind, "effect", injector.targets, evidence, bool(evidence), number)
        if not evidence:
            raise ClusterFailed(f"{label}: {injector.why_no_effect}")

    async def _end_faults(self) -> None:
        while self._active:
            number, injector = self._active.popitem()
            await injector.stop()
            self._recorder.fault(injector.fault.kind, "end", injector.targets, number=number)

    def _check_names(self, members: tuple[str, ...]) -> None:
        for member in members:
            if member not in self.members:
                raise ValueError(f"{member!r} is not a member; there are {', '.join(self.members)}")

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        if self._cluster.is_stopped:
            work.close()
            raise ClusterFailed("the cluster has stopped")
        return result_of(asyncio.run_coroutine_threadsafe(work, self._loop))


@contextlib.contextmanager
def start_cluster(
    target: Target | str | type, directory: Path | str, *, nodes: int = 3, proxy: str = "toxid"
) -> Iterator[Scenario]:
    """Start members for a ``with`` block, and wait until they serve.

    Args:
        target: the class of a machine, a command line of ``ProgramTarget``, or any ``Target``.
        directory: a new directory for the members' logs and data. The logs remain.
        nodes: the number of members.
        proxy: "toxid", "toxiproxy" for ``toxiproxy-server`` from PATH, or that program's path.
    """
    directory = Path(directory).absolute()
    if directory.exists() and any(directory.iterdir()):
        raise ClusterFailed(f"{directory} is not empty; choose another directory")
    options = cluster_options(nodes, 0, proxy)
    cluster = Cluster(as_target(target), directory, options, uses_own_api=True)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(cluster.remove_data)
        loop = cleanup.enter_context(background_loop())
        result_of(asyncio.run_coroutine_threadsafe(cluster.__aenter__(), loop))
        cleanup.callback(lambda: asyncio.run_coroutine_threadsafe(cluster.stop(), loop).result())
        recorder = cleanup.enter_context(Recorder(directory / "faults.jsonl", {}))
        yield cleanup.enter_context(Scenario(cluster, recorder, loop))
