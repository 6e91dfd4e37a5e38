"""A group of replicas in one process, for tests of machines and of the code that calls them."""

from __future__ import annotations

import contextlib
import string
import tempfile
import time
from collections.abc import Callable, Mapping
from datetime import timedelta
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from consensus.calls.dispatcher import Dispatcher
from consensus.calls.proxies import Machine, proxy
from consensus.errors import ConfigError, OutcomeUnknown, ProposalDropped, ReadFailed, Stopped
from consensus.hosting.replica import TIMEOUT_S, Replica
from consensus.machines.adapter import adapter_of
from consensus.node.node import Node
from consensus.runtime.loopthread import LoopThread
from consensus.statemachine import StateMachine
from consensus.testing.clock import ManualClock
from consensus.testing.network import LocalNetwork, LocalPort
from consensus.testing.route import MajorityRoute

Factory = Callable[[], StateMachine]

DEFAULTS: Final = {"election_timeout_ms": 200, "heartbeat_interval_ms": 20, "checking": True}


class ReplicaGroup:
    """Replicas named "a", "b", "c", with the native engine, real files and checking mode.

    The fixture ``replica_group`` creates and enters it::

        def test_a_restart_keeps_the_count(replica_group):
            group = replica_group(Counter)
            counter = group.proxy(Counter)
            counter.add(5)
            group.restart()
            assert counter.read() == 5

    Leaving it raises ``AssertionError`` if there are ``problems`` that the test has not asked for.

    Args:
        machines: classes or functions that create the machines, or dictionaries of them by name.
        size: the number of members.
        clock: the time of commands; by default a new ``ManualClock``.
        options: further arguments of each ``Replica``.

    Attributes:
        replicas: the running members by name.
    """

    def __init__(
        self,
        *machines: Factory | Mapping[str, Factory],
        size: int = 3,
        clock: ManualClock | None = None,
        **options: Any,
    ) -> None:
        if not machines or not 1 <= size <= len(string.ascii_lowercase):
            raise ConfigError("a group needs at least one machine, and a size from 1 to 26")
        self.names = tuple(string.ascii_lowercase[:size])
        self.clock = clock or ManualClock()
        self.replicas: dict[str, Replica] = {}
        self._machines = dict.fromkeys(self.names, _named(machines))
        self._options: dict[str, Any] = {**DEFAULTS, **options}
        self._timeout_s: float = options.get("timeout_s", TIMEOUT_S)
        self._network = LocalNetwork()
        self._dispatcher: Dispatcher | None = None
        self._problems: dict[str, bool] = {}
        """Whether the test has seen each problem."""

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as cleanup:
            self._directory = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-"))
            cleanup.callback(self.stop)
            self._route = MajorityRoute(lambda: self._replica("")._get_dispatcher())
            thread = cleanup.enter_context(contextlib.closing(LoopThread("raftyard test")))
            self._dispatcher = Dispatcher(self._route, thread)
            self.start()
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, kind: object, *exc_info: object) -> None:
        self._cleanup.close()
        unseen = [problem for problem, seen in self._problems.items() if not seen]
        if unseen and kind is None:
            raise AssertionError("\n".join(["the group has problems:", *unseen]))

    def proxy(
        self, machine: type[Machine], name: str | None = None, *, member: str = ""
    ) -> Machine:
        """Return a proxy that remains valid when members restart.

        Args:
            machine: its class.
            name: its name, if it has another one than that of the class.
            member: the member that receives the calls. By default calls, streams and recipes move
                to a member with a majority, like those of a client.
        """
        self._chosen((member,) if member else ())
        return proxy(_Caller(self, member), machine, name, timeout_s=self._timeout_s)

    def leader(self) -> str:
        """Wait for the leader of the majority, and return its name."""
        if not self._majority():
            raise ReadFailed("there is no leader: too many members are stopped or separated")
        while True:
            replica = self._replica("")
            replica.wait_ready()
            if (name := replica.status().engine.leader) in self._majority():
                return str(name)

    def advance(self, duration: float | timedelta) -> None:
        """Advance the clock by seconds or a ``timedelta``, and apply the expiries that are due."""
        self.clock.advance(duration)
        if self._majority():
            self._replica("")._run(_apply_due_commands)

    def start(
        self, *names: str, machines: tuple[Factory | Mapping[str, Factory], ...] = ()
    ) -> None:
        """Start these members, or all stopped ones, and wait for them if they have a majority.

        Args:
            machines: other machines than before, to test a new release of a program.
        """
        addresses = {name: self._network.address(name) for name in self.names}
        for name in reversed(self._chosen(names)):  # the first one campaigns when it starts
            if name in self.replicas:
                continue
            replica = Replica(
                name,
                addresses,
                Path(self._directory, name),
                clock=self.clock,
                shared_port=LocalPort(self._network, name),
                **self._options,
            )
            self._machines[name] = _named(machines) or self._machines[name]
            for machine_name, create in self._machines[name]:
                replica.replicate(create(), machine_name)
            replica.start()
            self.replicas[name] = replica
        self._move_calls()
        self.settle()

    def stop(self, *names: str, crash: bool = False) -> None:
        """Stop these members, or all.

        Args:
            crash: write no snapshot, so that the next start applies the log again.
        """
        self._collect_problems()
        stopped = [self.replicas.pop(name) for name in self._chosen(names) if name in self.replicas]
        self._move_calls()
        for replica in stopped:
            self._network.detach(replica.name)
        for replica in stopped:
            if crash:
                with contextlib.suppress(Stopped):
                    replica._run(_crash)
            replica.stop()

    def restart(self, *names: str, crash: bool = False) -> None:
        """Stop these members, or all, and start them with new machine objects."""
        self.stop(*names, crash=crash)
        self.start(*names)

    def partition(self, name: str, *names: str) -> None:
        """Separate these members from the others. It replaces an earlier partition."""
        self._network.separate(self._chosen((name, *names)))
        self._move_calls()

    def heal(self) -> None:
        """End the partition, and wait until the members have caught up."""
        self._network.separate(())
        self.settle()

    def settle(self) -> None:
        """Wait until all members of the majority have applied every acknowledged command."""
        for name in self._majority():
            self.replicas[name].wait_ready()

    def problems(self) -> list[str]:
        """Return what members have reported so far: halts, different states, broken rules."""
        self._collect_problems()
        self._problems = dict.fromkeys(self._problems, True)
        return list(self._problems)

    def _move_calls(self) -> None:
        if self._dispatcher is not None:
            self._dispatcher.portal.call_soon(self._route.group_changed)

    def _collect_problems(self) -> None:
        for replica in self.replicas.values():
            with contextlib.suppress(Stopped):
                status = replica.status()
                for problem in filter(None, (*status.problems, status.halted)):
                    if not status.removed:
                        self._problems.setdefault(problem, False)

    def _chosen(self, names: tuple[str, ...]) -> tuple[str, ...]:
        for name in names:
            if name not in self.names:
                raise ConfigError(f"{name!r} is not one of the members {', '.join(self.names)}")
        return names or self.names

    def _majority(self) -> list[str]:
        running = {
            name for name, each in self.replicas.copy().items() if each._started().runner.is_live
        }
        side = max(running - self._network.separated, running & self._network.separated, key=len)
        return sorted(side) if 2 * len(side) > len(self.names) else []

    def _replica(self, member: str) -> Replica:
        name = member or next(iter(self._majority() or sorted(self.replicas.copy())), "")
        if (replica := self.replicas.get(name)) is None:
            raise Stopped(f"{member or 'every member'} is stopped")
        return replica


class _Caller(NamedTuple):
    group: ReplicaGroup
    member: str

    def _get_dispatcher(self) -> Dispatcher:
        if self.member or self.group._dispatcher is None:
            return self.group._replica(self.member)._get_dispatcher()
        return self.group._dispatcher


def _named(
    machines: tuple[Factory | Mapping[str, Factory], ...],
) -> list[tuple[str | None, Factory]]:
    named: list[tuple[str | None, Factory]] = []
    for each in machines:
        named += each.items() if isinstance(each, Mapping) else [(None, each)]
    for _, create in named:
        if isinstance(create, StateMachine) or not callable(create):
            raise TypeError(f"each member creates its own machine: pass a class, not {create!r}")
    return named


async def _crash(node: Node) -> None:
    node.halt("the test has crashed this member")


async def _apply_due_commands(node: Node) -> None:
    ends_s = time.monotonic() + TIMEOUT_S
    while time.monotonic() < ends_s:
        await node.read_index(TIMEOUT_S)
        if not (commands := adapter_of(node.machine).due_commands(node.clock_ms())):
            return
        for command in commands:
            with contextlib.suppress(ProposalDropped, OutcomeUnknown):  # then it is still due
                await node.propose(command)
    raise AssertionError(f"commands are still due after {TIMEOUT_S:g} s")
