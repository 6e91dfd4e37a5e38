"""A member that runs in its own thread, with any number of machines."""

from __future__ import annotations

import contextlib
import importlib
import ssl
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar, Unpack, overload

from consensus.calls.dispatcher import Dispatcher
from consensus.calls.options import CallOptions
from consensus.calls.proxies import Machine, member_proxy
from consensus.engines.native.options import MemberOptions
from consensus.errors import ConfigError, ConsensusError, Stopped
from consensus.hosting import leader
from consensus.hosting import members as membership
from consensus.hosting.backup import BackupInfo, BackupWriter
from consensus.hosting.blocking import with_aio
from consensus.hosting.export import backup_blocks
from consensus.hosting.health import HEALTH_TIMEOUT_S, Health
from consensus.hosting.launcher import create_launcher
from consensus.hosting.machine_caller import MachineCaller
from consensus.hosting.runner import Runner
from consensus.hosting.settings import (
    EngineName,
    Members,
    MemberSettings,
    check_address,
    data_directory,
    named_members,
)
from consensus.hosting.threaded import RunnerThread
from consensus.machines.adapter import adapter_of
from consensus.machines.machine_set import MachineSet, prefix_of
from consensus.machines.method_machine import MethodMachine
from consensus.runtime.clock import Clock
from consensus.runtime.extras import needs_extra
from consensus.runtime.secret import secret_contexts
from consensus.runtime.starvation import check_switch_interval
from consensus.runtime.threads import in_thread
from consensus.statemachine import StateMachine
from consensus.types import (
    AddMember,
    Consistency,
    NodeStatus,
    PromoteMember,
    RemoveMember,
    UpdateMember,
)

if TYPE_CHECKING:
    from prometheus_client import Metric

    from consensus.hosting.metrics import MemberCollector

T = TypeVar("T")

TIMEOUT_S: Final = 30.0


class Replica:
    """One member of a group, inside your program.

    It runs in a thread of its own. Its proxies can be called from any thread and any event loop::

        replica = Replica("10.0.0.1:7001", ["10.0.0.2:7001", "10.0.0.3:7001"])
        counter = replica.replicate(Counter())
        with replica:  # or async with, or replica.start()
            counter.add(5)
            await counter.add.aio(5)

    Its own blocking methods can be awaited in the same way: ``await replica.backup.aio(path)``.

    Args:
        name: this member's address, "host:port"; or its name if ``members`` is a dictionary.
        members: the addresses of the founding members, with or without this one; or the address of
            each by its name. Pass the same names at every start, also after members have
            changed. A changed address tells the group that this member has moved.
        directory: the data directory; by default ``NAME.raftyard`` in the current directory.
        join: the address of any member of a running group, to which this member adds itself. Or
            True if ``add_member`` has added it; ``members`` is then the result of that call.
        timeout_s: how long a call may take, in seconds, including the wait for a leader.
        skip_calls: names of commands and machines that were removed from the program.
        secret: authenticates and encrypts the connections of members and clients.
        client_address: "host:port" on which to serve clients.
        client_tls: TLS of the client port, instead of the secret.
        metrics_address: "host:port" on which to serve only health and metrics, in plain HTTP.
        restore: a backup with which a new group begins. It is read only at the first start.
        engine: "native", "pysyncobj", or "local" for one member in memory.
        checking: report commands and queries that break the rules of replication. For tests.
        clock: the source of the commands' time. For tests.
        switch_interval_s: passed to ``sys.setswitchinterval`` while the member runs.
        engine_options: see ``EngineOptions``: ``listen``, ``election_timeout_ms`` and others.

    Raises:
        ConfigError: an argument is wrong.
    """

    def __init__(
        self,
        name: str,
        members: Members = (),
        directory: Path | str | None = None,
        *,
        join: bool | str = False,
        timeout_s: float = TIMEOUT_S,
        skip_calls: Sequence[str] = (),
        secret: str | bytes | None = None,
        client_address: str | None = None,
        client_tls: ssl.SSLContext | None = None,
        metrics_address: str | None = None,
        restore: Path | str | None = None,
        engine: EngineName = "native",
        checking: bool = False,
        clock: Clock | None = None,
        switch_interval_s: float | None = None,
        **engine_options: Unpack[MemberOptions],
    ) -> None:
        self.name, members = named_members(name, members)
        self.directory = data_directory(self.name, directory)
        if join and not isinstance(join, int):
            check_address("join", join)
        for argument, address in (
            ("client_address", client_address),
            ("metrics_address", metrics_address),
        ):
            if address is not None:
                check_address(argument, address)
                with needs_extra("server"):
                    importlib.import_module("consensus.hosting.port")
        check_switch_interval(switch_interval_s)
        settings = MemberSettings(
            name=self.name,
            members=members,
            directory=self.directory,
            engine=engine,
            join=join or False,
            restore=Path(restore).absolute() if restore else None,
            secret=secret,
            options=engine_options,
        )
        launcher = create_launcher(settings)
        if client_tls is None and secret is not None:
            client_tls = secret_contexts(secret).server

        def create_host(machine: StateMachine) -> RunnerThread:
            runner = Runner(
                machine, launcher, skip_calls=skip_calls, checking=checking, clock=clock
            )
            if client_address or metrics_address:
                from consensus.hosting.port import ClientPort, MetricsPort

                if client_address:
                    runner.ports.append(ClientPort(runner, [client_address], client_tls))
                if metrics_address:
                    runner.ports.append(MetricsPort(runner, [metrics_address]))
            return RunnerThread(runner, f"replica {self.name}", switch_interval_s)

        self._create_host = create_host
        self._machines = MachineSet()
        self._only_machine: StateMachine | None = None
        self._options = CallOptions(Consistency.LINEARIZABLE, timeout_s)
        self._host: RunnerThread | None = None
        self._creating = threading.Lock()

    @overload
    def replicate(self, machine: Machine, name: str | None = None) -> Machine: ...  # type: ignore[overload-overlap]

    @overload
    def replicate(self, machine: StateMachine, name: str | None = None) -> MachineCaller: ...

    def replicate(self, machine: StateMachine, name: str | None = None) -> Any:
        """Add a machine, before ``start``, and return its proxy. All members add the same ones.

        For a ``StateMachine`` that is not a ``MethodMachine`` it returns a ``MachineCaller``.
        Without a name, such a machine is the only one, as under ``raftyard serve``.

        Args:
            machine: a new instance; from now on use only the proxy.
            name: identifies the machine in the group; by default the name of its class.

        Raises:
            ConfigError: the name is in use, or the replica was started.
            TypeError: ``machine`` is not a state machine, or its state has an unsupported type.
        """
        if self._host is not None:
            raise ConfigError("call replicate() for every machine before the replica is started")
        if not isinstance(machine, StateMachine):
            raise TypeError(f"{machine!r} is not an instance of a state machine, as Counter() is")
        is_only = not (name or isinstance(machine, MethodMachine))
        if self._only_machine is not None or (is_only and self._machines.machines):
            raise ConfigError("beside other machines, one that is not a MethodMachine needs name=")
        if is_only:
            self._only_machine = machine
            return MachineCaller(b"", self._get_dispatcher, self._options.timeout_s)
        adapter = adapter_of(machine)
        name = name or adapter.default_name
        if not isinstance(machine, MethodMachine):
            self._machines.add(name, machine)
            return MachineCaller(prefix_of(name), self._get_dispatcher, self._options.timeout_s)
        adapter.check_state()
        self._machines.add(name, machine)
        return member_proxy(machine, name, self._get_dispatcher, self._options)

    def start(self) -> None:
        """Open the data directory and connect to the other members, without waiting for them.

        The replica runs until ``stop`` or the end of the program. It cannot be started again.

        Raises:
            ConfigError: an address cannot be bound, or the member in ``join`` does not answer.
            StorageError: the directory is in use, damaged, or of another group or other machines.
        """
        with self._creating:
            if self._host is None:
                only = self._only_machine
                self._host = self._create_host(self._machines if only is None else only)
            elif self._host.thread.closed:
                raise Stopped("a Replica is started once: create a new one")
        self._host.start()

    def stop(self) -> None:
        """Stop this member; it remains a member of the group.

        Safe to call twice, from any thread, and in a signal handler.
        """
        if self._host is not None:
            self._host.stop()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.stop()

    async def __aenter__(self) -> Self:
        await in_thread(self.start)
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await in_thread(self.stop)

    @with_aio
    def wait_ready(self, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until the group has a leader and this member has joined and caught up.

        Raises:
            ReadFailed: that did not happen within ``timeout_s`` seconds.
        """
        self._operate(Runner.wait_ready, timeout_s)

    @with_aio
    def status(self) -> NodeStatus:
        """Return the status of this member; ``status().engine.leader`` is the leader's name."""
        return self._started().read(Runner.status)

    @with_aio
    def health(self, timeout_s: float = HEALTH_TIMEOUT_S) -> Health:
        """Check whether this member runs and can answer calls. It raises no ``ConsensusError``."""
        try:
            return self._operate(Runner.health, timeout_s)
        except ConsensusError as error:
            return Health(False, False, (f"the member does not run: {error}",))

    @with_aio
    def metrics(self) -> str:
        """Return this member's metrics in the text format of Prometheus."""
        return self.collector().text().decode()

    def collector(self) -> MemberCollector:
        """Return the same metrics for ``prometheus_client.REGISTRY.register``."""
        with needs_extra("server"):
            from consensus.hosting.metrics import MemberCollector, read_metrics

        def read() -> list[Metric]:
            try:
                return self._started().read(read_metrics)
            except ConsensusError:
                return read_metrics(None)

        return MemberCollector(read)

    @with_aio
    def backup(
        self,
        path: Path | str,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float | None = None,
    ) -> BackupInfo:
        """Write the state of all machines to a file that only this user can read.

        An existing file is replaced once the new one is complete, synced and verified.

        Args:
            path: the file.
            consistency: ``SERIALIZABLE`` saves this member's state, also without a majority.
            timeout_s: how long to wait for a majority; writing may take longer.

        Raises:
            ReadFailed: there is no majority.
            SnapshotFailed, StorageError: the state or the file cannot be written.
        """
        host = self._started()
        timeout_s = timeout_s or self._options.timeout_s
        blocks = backup_blocks(host.runner, Consistency(consistency), timeout_s)
        try:
            with BackupWriter(path) as writer:
                while (block := host.thread.run(_next_block(blocks))) is not None:
                    writer.write(block)
                return writer.finish()
        finally:
            with contextlib.suppress(ConsensusError, RuntimeError):  # its loop has closed it
                host.thread.run(_close_blocks(blocks))

    @with_aio
    def save_snapshot(self, timeout_s: float | None = None) -> int:
        """Write a snapshot into this member's directory and shorten its log; return the index.

        Raises:
            SnapshotFailed: the state cannot be stored, or not within the timeout.
        """
        return self._operate(Runner.save_snapshot, timeout_s or self._options.timeout_s)

    @with_aio
    def transfer_leadership(self, target: str | None = None, timeout_s: float | None = None) -> str:
        """Make ``target`` the leader, or else any other voter; return the new leader.

        Raises:
            BadTransferTarget: there is no such voter.
            ProposalDropped: it did not become the leader in time.
        """
        return self._run(leader.transfer_leadership, target, timeout_s or self._options.timeout_s)

    @with_aio
    def rebuild(self, timeout_s: float | None = None) -> None:
        """Discard this member's state and log, and wait until it has the leader's.

        A leader transfers its leadership first. Proxies remain valid.

        Raises:
            GroupUnhealthy: the other members are no majority. Nothing was discarded.
            ReadFailed: the member has not caught up in time; it continues to.
        """
        self._operate(Runner.rebuild, timeout_s or self._options.timeout_s)

    @with_aio
    def members(self) -> dict[str, str]:
        """Return the address of each member by its name, as far as this member knows them."""
        return self._run(membership.current_members)

    @with_aio
    def add_member(
        self, name: str, address: str | None = None, *, learner: bool = False
    ) -> dict[str, str]:
        """Add a member. Then start it with ``Replica(name, members, join=True)``.

        A group of one has no majority until its second voter runs: add that one as a learner.

        Args:
            name: a name that no member of this group has ever had.
            address: "host:port"; by default ``name``.
            learner: add it without a vote; see ``promote_member``.

        Returns:
            the ``members`` for the new replica.

        Raises:
            ChangeRefused: the change is invalid, or could cost the group its majority.
        """
        step = AddMember(name, address or name, learner)
        return self._run(membership.add, step, self._options.timeout_s)

    @with_aio
    def promote_member(self, name: str) -> None:
        """Wait until a learner has caught up, and give it a vote."""
        self._run(membership.change, PromoteMember(name), self._options.timeout_s)

    @with_aio
    def update_member(self, name: str, address: str) -> None:
        """Change the address at which the others reach a member."""
        check_address("address", address)
        self._run(membership.change, UpdateMember(name, address), self._options.timeout_s)

    @with_aio
    def remove_member(self, name: str) -> None:
        """Remove a member. Its name and its data directory cannot be used again."""
        self._run(membership.change, RemoveMember(name), self._options.timeout_s)

    @with_aio
    def replace_member(self, old: str, name: str, address: str | None = None) -> dict[str, str]:
        """Remove the member ``old``, which may be lost, and add another as ``add_member`` does.

        The new member can have the address of the old one. If the call fails, it can be repeated.
        """
        step = AddMember(name, address or name)
        return self._run(membership.replace, old, step, self._options.timeout_s)

    def _started(self) -> RunnerThread:
        if self._host is None:
            raise ConsensusError("the replica was not started: use `with replica:` or start()")
        return self._host

    def _get_dispatcher(self) -> Dispatcher:
        return (self._host or self._started()).dispatcher

    def _operate(self, function: Callable[..., Coroutine[Any, Any, T]], *arguments: Any) -> T:
        """Run ``function(runner, *arguments)`` in the member's thread."""
        host = self._started()
        return host.thread.run(function(host.runner, *arguments))

    def _run(self, function: Callable[..., Coroutine[Any, Any, T]], *arguments: Any) -> T:
        """Run ``function(node, *arguments)`` in the member's thread."""
        return self._operate(lambda runner: function(runner.node, *arguments))


async def _next_block(blocks: AsyncGenerator[bytes, None]) -> bytes | None:
    return await anext(blocks, None)


async def _close_blocks(blocks: AsyncGenerator[bytes, None]) -> None:
    await blocks.aclose()
