"""A member that runs in its own thread, with any number of machines."""

from __future__ import annotations

import asyncio
import atexit
import re
import threading
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Self, TypeVar

from consensus.errors import ConfigError, ConsensusError, Stopped
from consensus.machines.adapter import adapter_of
from consensus.machines.machine_set import MachineSet
from consensus.methods import MethodMachine
from consensus.node.node import Node
from consensus.node.timers import propose_due_commands
from consensus.proxies import CallOptions, Machine, create_proxy
from consensus.replica import members as membership
from consensus.replica.channel import ReplicaChannel, check_state
from consensus.replica.dispatcher import Dispatcher
from consensus.runtime.loopthread import LoopThread
from consensus.runtime.supervisor import TaskSupervisor
from consensus.types import AddMember, Consistency, NodeStatus, PromoteMember, RemoveMember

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

    Args:
        name: this member's address, "host:port"; or its name if ``members`` is a dictionary.
        members: the addresses of the founding members, with or without this one; or the address of
            each by its name. Pass the same at every start, also after members have changed.
        directory: the data directory; by default ``NAME.raftyard`` in the current directory.
        join: this member was added to a running group; ``members`` is what ``add_member`` returned.
        timeout_s: how long a call may take, in seconds, including the wait for a leader.
        skip_calls: names of commands and machines that were removed from the program.
        engine_options: further arguments of ``NativeEngine``, such as ``listen``, ``tls_server``,
            ``tls_client`` and ``election_timeout_ms``.

    Raises:
        ConfigError: an argument is wrong.
    """

    def __init__(
        self,
        name: str,
        members: Iterable[str] | Mapping[str, str] = (),
        directory: Path | str | None = None,
        *,
        join: bool = False,
        timeout_s: float = TIMEOUT_S,
        skip_calls: Sequence[str] = (),
        **engine_options: Any,
    ) -> None:
        from consensus.engines.native import NativeEngine  # clients need not load the engine

        if not isinstance(members, Mapping):
            membership.check_address("name", name)
            addresses = members.split(",") if isinstance(members, str) else members
            name = name.strip()
            members = {text: text for each in (name, *addresses) if (text := str(each).strip())}
        for address in members.values():
            membership.check_address("members", address)
        if directory is None:
            directory = re.sub(r"[^\w.-]", "_", name) + ".raftyard"
        self._engine = NativeEngine(
            name,
            dict(sorted(members.items())),
            Path(directory).absolute(),
            join=join,
            **engine_options,
        )
        self.name = name
        self._machines = MachineSet()
        self._node = Node(self._machines, self._engine, skip_calls=skip_calls)
        self._options = CallOptions(Consistency.LINEARIZABLE, timeout_s)
        self._dispatcher: Dispatcher | None = None
        self._running: asyncio.Task[None] | None = None
        self._stopping = asyncio.Event()
        self._lock = threading.Lock()

    def replicate(self, machine: Machine, name: str | None = None) -> Machine:
        """Add a machine, before ``start``, and return its proxy. All members add the same ones.

        Args:
            machine: a new instance; from now on use only the proxy.
            name: identifies the machine in the group; by default the name of its class.

        Raises:
            ConfigError: the name is in use, or the replica was started.
            TypeError: ``machine`` is not a ``MethodMachine``, or its state has an unsupported type.
        """
        if self._dispatcher is not None:
            raise ConfigError("call replicate() for every machine before the replica is started")
        if not isinstance(machine, MethodMachine):
            raise TypeError(f"{machine!r} is not an instance of a MethodMachine, as Counter() is")
        check_state(machine)
        name = name or adapter_of(machine).default_name
        self._machines.add(name, machine)
        channel = ReplicaChannel(name, machine, self._started)
        return create_proxy(type(machine), channel, self._options)

    def start(self) -> None:
        """Open the data directory and connect to the other members, without waiting for them.

        The replica runs until ``stop`` or the end of the program. It cannot be started again.

        Raises:
            ConfigError: the address cannot be bound.
            StorageError: the directory is in use, damaged, or of another group or other machines.
        """
        with self._lock:
            if self._dispatcher is not None:
                if self._dispatcher.thread.closed:
                    raise Stopped("a Replica is started once: create a new one")
                return
            thread = LoopThread(f"replica {self.name}")
            try:
                thread.run(self._start())
            except BaseException:
                thread.close()
                raise
            finally:
                self._dispatcher = Dispatcher(self._node, thread)
            atexit.register(self.stop)

    def stop(self) -> None:
        """Stop this member; it remains a member of the group. Safe to call twice."""
        with self._lock:
            dispatcher = self._dispatcher
            if dispatcher is not None and not dispatcher.thread.closed:
                dispatcher.thread.run(self._stop())
                dispatcher.thread.close()
                atexit.unregister(self.stop)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.stop()

    async def __aenter__(self) -> Self:
        await asyncio.to_thread(self.start)
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await asyncio.to_thread(self.stop)

    def wait_ready(self, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until the group has a leader and this member has caught up.

        Raises:
            ReadFailed: that did not happen within ``timeout_s`` seconds.
        """
        self._run(Node.read_index, timeout_s)

    def status(self) -> NodeStatus:
        """Return the status of this member; ``status().engine.leader`` is the leader's name."""

        async def status(node: Node) -> NodeStatus:
            return node.status()

        return self._run(status)

    def members(self) -> dict[str, str]:
        """Return the address of each member by its name, as far as this member knows them."""
        return self._run(membership.current_members)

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

    def promote_member(self, name: str) -> None:
        """Wait until a learner has caught up, and give it a vote."""
        self._run(membership.change, PromoteMember(name), self._options.timeout_s)

    def remove_member(self, name: str) -> None:
        """Remove a member. Its name and its data directory cannot be used again."""
        self._run(membership.change, RemoveMember(name), self._options.timeout_s)

    def replace_member(self, old: str, name: str, address: str | None = None) -> dict[str, str]:
        """Remove the member ``old``, which may be lost, and add another as ``add_member`` does.

        The new member can have the address of the old one. If the call fails, it can be repeated.
        """
        step = AddMember(name, address or name)
        return self._run(membership.replace, old, step, self._options.timeout_s)

    def _started(self) -> Dispatcher:
        if self._dispatcher is None:
            raise ConsensusError("the replica was not started: use `with replica:` or start()")
        return self._dispatcher

    def _run(self, function: Callable[..., Coroutine[Any, Any, T]], *arguments: Any) -> T:
        return self._started().thread.run(function(self._node, *arguments))

    async def _start(self) -> None:
        await self._node.start()
        if not self._node.is_halted():
            self._engine.start_first_election()
        self._running = asyncio.create_task(self._run_until_stopped())

    async def _run_until_stopped(self) -> None:
        """Run the background tasks. A halted node is stopped, so that another member can lead."""
        tasks = TaskSupervisor(lambda error: self._node.halt(str(error)))
        tasks.start("timers", lambda: propose_due_commands(self._node))
        halted = asyncio.create_task(self._node.wait_halted())
        halted.add_done_callback(lambda _: self._stopping.set())
        await self._stopping.wait()
        halted.cancel()
        await tasks.stop()
        await self._node.stop()

    async def _stop(self) -> None:
        self._stopping.set()
        if self._running is not None:
            await self._running
        await self._started().close()
