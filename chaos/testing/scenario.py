"""A cluster of real processes whose faults a test scripts with blocking calls."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import itertools
import time
from collections.abc import Callable, Coroutine, Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Any, Final

from chaos.cluster.cluster import POLL_S, Cluster, ClusterFailed
from chaos.cluster.process import ManagedProcess
from chaos.cluster.targets.base import Api, Feature, Target, TargetUnavailable
from chaos.cluster.targets.commandline import CommandLine
from chaos.cluster.targets.machine import next_release_environment
from chaos.history.format import Outcome
from chaos.history.recorder import Recorder
from chaos.nemesis.injectors import INJECTORS
from chaos.nemesis.injectors.base import Injector
from chaos.nemesis.plan import fault_of
from chaos.nemesis.runner import wait_for_evidence
from chaos.testing.arguments import as_target, cluster_options
from chaos.testing.clients import PLACEHOLDERS, ClientFault, check_client_fault, client_process
from chaos.testing.loop import background_loop, result_of
from consensus import SyncClient

TIMEOUT_S: Final = 60.0

_PLANNED_FEATURES: Final = {
    *(Feature.CLOCK, Feature.HOSTS, Feature.LOSSY_DISK),
    *(Feature.MEMBERSHIP, Feature.SLOW_COMMANDS),
}
"""A cluster prepares these before its start, so only a plan can use them."""


class Scenario:
    """A running cluster into which your test injects faults.

    You get a scenario from the ``chaos_cluster`` fixture or from ``check_cell``. Its members are
    named "n1", "n2" and so on. A method that injects a fault returns once the fault has a visible
    effect, and the fault lasts until you call ``heal``. Methods that wait raise ``ClusterFailed``
    if they time out.

    ``isolate``, ``kill`` and ``pause`` also take the names that ``start_clients`` returns.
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
        self._programs: dict[str, ManagedProcess] = {}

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
        """Return a client for the given members, or for all members.

        It is closed when the test ends.
        """
        target = self._cluster.target
        if target.api is not Api.MACHINE:
            raise TargetUnavailable(f"{target.name} has no machines; connect to address(member)")
        self._check_names(members)
        addresses = self._cluster.client_addresses
        if target.has_api_port:  # The links of clients lead to the program's own API.
            addresses = self._cluster.direct_addresses
        self._clients.append(SyncClient([addresses[member] for member in members or self.members]))
        return self._clients[-1]

    def start_clients(self, command: str | Sequence[object], count: int = 1) -> tuple[str, ...]:
        """Start copies of a client program, and return their names: "c1", "c2" and so on.

        Each copy has its own link to each member, and is stopped when the scenario ends.

        Args:
            command: a command line, which may start with environment variables. It is not run
                through a shell. ``{endpoints}`` is replaced with the comma-separated "host:port"
                addresses of the links, which are also in ``RAFTYARD_ENDPOINTS``. ``{name}`` and
                ``{directory}`` are replaced with the copy's own name and directory.
            count: the number of copies.

        Raises:
            TargetUnavailable: the program or a placeholder does not exist.
        """
        if count < 1:
            raise ValueError(f"count={count}: start at least one client")
        if self._cluster.is_stopped:
            raise ClusterFailed("the cluster has stopped")
        line = CommandLine(command)
        line.check(PLACEHOLDERS)
        names = tuple(f"c{len(self._programs) + number + 1}" for number in range(count))
        for name in names:
            self._programs[name] = client_process(self._cluster, name, line)
            self._programs[name].start()
        return names

    def output(self, name: str) -> str:
        """Return the standard output and error of a client or member since its last start."""
        return self._process(name).output()

    def wait_for_output(self, name: str, text: str, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until ``output`` contains ``text``. Fails immediately if the process exits first."""
        process = self._process(name)
        deadline = time.monotonic() + timeout_s
        while True:
            exit_code = process.exit_code  # It is read first, so that no last output is missed.
            if text in process.output():
                return
            if exit_code is not None or time.monotonic() > deadline:
                when = f"in {timeout_s:g} s"
                if exit_code is not None:
                    when = f"before it ended with exit code {exit_code}"
                raise ClusterFailed(f"{name} did not print {text!r} {when}:\n{process.log_tail()}")
            self._run(asyncio.sleep(POLL_S))

    def wait_until[T](self, condition: Callable[[], T], timeout_s: float = TIMEOUT_S) -> T:
        """Call a function repeatedly until its result is true, and return that result.

        For example, ``cluster.wait_until(lambda: jobs.pending() == 0)`` waits for the clients to
        finish their work. If the function raises an exception, the wait ends. On a timeout, the
        error includes the last part of each client's output.
        """
        __tracebackhide__ = True
        if not callable(condition):
            raise TypeError(f"wait_until takes a function, such as a lambda, not {condition!r:.60}")
        deadline = time.monotonic() + timeout_s
        while not (result := condition()):
            if time.monotonic() > deadline:
                problem = f"after {timeout_s:g} s, the condition still returned {result!r:.200}"
                raise ClusterFailed("\n".join([problem, *map(_describe, self._programs.values())]))
            self._run(asyncio.sleep(POLL_S))
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("wait_until takes a blocking function, not one with async def")
        return result

    def leader(self, *, other_than: str = "", timeout_s: float = TIMEOUT_S) -> str:
        """Wait until there is a leader, and return its name.

        Args:
            other_than: a previous leader to ignore, because it may not know yet that it has been
                replaced.
        """
        candidates = [member for member in self.members if member != other_than]
        return self._run(self._cluster.leader(timeout_s, candidates))

    def isolate(self, *members: str) -> None:
        """Cut the links between these members and all others. Clients still reach them.

        If you name a client, it loses its links to every member that you did not name.
        """
        self.inject("net.partition", *members, mode="close")

    def kill(self, *members: str) -> None:
        """Send SIGKILL to these members. ``heal`` starts them again."""
        self.inject("proc.kill", *members)

    def pause(self, *members: str) -> None:
        """Send SIGSTOP to these members. ``heal`` resumes them."""
        self.inject("proc.pause", *members)

    def inject(self, kind: str, *members: str, **options: str | float | bool) -> None:
        """Inject any fault that ``chaos plan --list`` shows.

        For example: ``inject("net.latency", "n1", delay_ms=200)``.

        Raises:
            TargetUnavailable: this cluster does not support the fault.
            ValueError: the fault, an option or a member does not exist.
        """
        if not members:
            raise ValueError(f"name the members that {kind} affects")
        clients = [name for name in self._programs if name in members]
        servers = [name for name in members if name not in clients]
        self._check_names(servers)
        fault = fault_of({"kind": kind, "at": 0, "for": 0, **options})
        if fault.wants & _PLANNED_FEATURES:
            raise TargetUnavailable(f"a scenario cannot inject {kind}; use faults= of check_cell")
        lacking = fault.wants - self._cluster.target.provides
        if self._cluster.is_toxid:
            lacking -= {Feature.TOXID}
        if lacking:
            names = ", and ".join(sorted(feature.value for feature in lacking))
            raise TargetUnavailable(f"{kind} needs {names}")
        processes = [self._programs[name] for name in clients]
        if clients:
            check_client_fault(fault, processes)
            number, rng = self._next_fault()
            client_fault = ClientFault(
                self._cluster,
                fault,
                clients,
                rng,
                self._recorder,
                processes=processes,
                reachable=servers,
            )
            self._run(self._start(number, client_fault))
        if servers:
            number, rng = self._next_fault()
            injector = INJECTORS[kind](self._cluster, fault, servers, rng, self._recorder)
            self._run(self._start(number, injector))

    def heal(self, timeout_s: float = TIMEOUT_S) -> None:
        """End all faults, and wait until every member serves."""
        self._run(self._end_faults())
        self._run(self._cluster.recover())
        self._run(self._cluster.wait_serving(timeout_s))

    def wait_for_calls(self, count: int, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until ``count`` more calls from the ``check_cell`` workload have succeeded."""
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
            for injector in self._active.values():
                if isinstance(injector, ClientFault):
                    injector.processes = ()  # A killed or paused client must not work again.
            for process in self._programs.values():
                process.kill()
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

    def _next_fault(self) -> tuple[int, Random]:
        number = next(self._numbers)
        return number, Random(f"{self._cluster.options.seed}/fault/{number}")

    def _process(self, name: str) -> ManagedProcess:
        processes = self._cluster.processes | self._programs
        if name not in processes:
            raise ValueError(f"{name!r} is no member or client; there are {', '.join(processes)}")
        return processes[name]

    def _check_names(self, members: Sequence[str]) -> None:
        for member in members:
            if member not in self.members:
                known = ", ".join(self.members)
                if self._programs:
                    known += f", and the clients {', '.join(self._programs)}"
                raise ValueError(f"{member!r} is not a member; there are {known}")

    def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        if self._cluster.is_stopped:
            work.close()
            raise ClusterFailed("the cluster has stopped")
        return result_of(asyncio.run_coroutine_threadsafe(work, self._loop))


def _describe(process: ManagedProcess) -> str:
    ended = "" if process.running else f" ended with exit code {process.exit_code}"
    return f"--- {process.name}{ended}\n{process.log_tail()}"


@contextlib.contextmanager
def start_cluster(
    target: Target | str | type, directory: Path | str, *, nodes: int = 3, proxy: str = "toxid"
) -> Iterator[Scenario]:
    """Start members for a ``with`` block, and wait until they serve.

    Args:
        target: a state machine class, a command line for ``ProgramTarget``, "kvstore", "etcd", or
            any ``Target``.
        directory: a new directory for the members' logs and data. The logs remain.
        nodes: the number of members.
        proxy: the network proxy to use: "toxid", "toxiproxy" to run ``toxiproxy-server`` from PATH,
            or the path to that program.
    """
    directory = Path(directory).absolute()
    if directory.exists() and any(directory.iterdir()):
        raise ClusterFailed(f"{directory} is not empty; choose another directory")
    options = cluster_options(nodes, 0, proxy)
    cluster = Cluster(as_target(target), directory, options, uses_own_api=True)
    if next_release_environment(cluster.target):
        raise TargetUnavailable("only check_cell and `chaos run` deploy a next_release")
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(cluster.remove_data)
        loop = cleanup.enter_context(background_loop())
        result_of(asyncio.run_coroutine_threadsafe(cluster.__aenter__(), loop))
        cleanup.callback(lambda: asyncio.run_coroutine_threadsafe(cluster.stop(), loop).result())
        recorder = cleanup.enter_context(Recorder(directory / "faults.jsonl", {}))
        yield cleanup.enter_context(Scenario(cluster, recorder, loop))
