"""A cluster of real processes whose links, processes, disks and clocks can fail on request.

Calls that block (processes, the proxy server's API) run in threads, so that the workload's event
loop continues.
"""

from __future__ import annotations

import asyncio
import shutil
import time
import traceback
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

import attrs

from chaos.cluster.asking import ask
from chaos.cluster.control import MemberStatus, reports_leader
from chaos.cluster.hosts import Hosts, host_name
from chaos.cluster.links import (
    Cuts,
    client_link,
    flows_between,
    peer_link,
    peer_links,
    states_of,
)
from chaos.cluster.lossydisk import LossyDisk
from chaos.cluster.process import ManagedProcess
from chaos.cluster.proxies import Proxies
from chaos.cluster.proxyserver import ProxyServer
from chaos.cluster.rpc import CallFailed
from chaos.cluster.slow_commands import with_slow_commands
from chaos.cluster.sockets import accepts_connections, connections
from chaos.cluster.targets.base import Control, Feature, Layout, MemberAddresses, Target
from chaos.cluster.targets.machine import relay_context
from chaos.toxid.registry import LinkState
from consensus.hosting.start.fault_test import replaced_directories
from consensus.launcher.ports import ReservedPorts, is_in_use
from consensus.runtime.clock import CLOCK_FILE, CLOCK_FILE_VARIABLE

START_TIMEOUT_S: Final = 60.0
CONTROL_TIMEOUT_S: Final = 1.0
PEER_PORT: Final = 2380
"""On a member's own host."""
POLL_S: Final = 0.05


class ClusterFailed(Exception):
    """The cluster did not reach the expected state in time.

    The message includes the members' last log lines.
    """


@attrs.frozen(slots=True)
class ClusterOptions:
    """Size and timing of a cluster.

    Args:
        nodes: number of members, n1, n2, ...
        snapshot_count: commands between snapshots: small, so that short runs make some.
        seed: of the proxy server's random choices.
        proxy_program: path of a ``toxiproxy-server``; None for toxid.
    """

    nodes: int = 3
    heartbeat_ms: int = 50
    election_ms: int = 500
    snapshot_count: int = 500
    seed: int = 0
    proxy_program: str | None = None


class Cluster:
    """A cluster of one target.

    ``members`` are the voting members; ``client_addresses`` and ``direct_addresses`` list the same
    members. All three change with the group (``chaos.cluster.membership``).

    Args:
        wants: features that the faults use: lossy disks, clocks and hosts exist only if wanted.
        newcomers: maximum number of members that may join later.
        uses_own_api: whether ``client_addresses`` lead to the members' API ports, if they have any.
    """

    def __init__(
        self,
        target: Target,
        directory: Path,
        options: ClusterOptions,
        wants: frozenset[Feature] = frozenset(),
        newcomers: int = 0,
        uses_own_api: bool = False,
    ) -> None:
        self.target = target
        self.directory = directory
        self.options = options
        self._names = tuple(f"n{number}" for number in range(1, options.nodes + newcomers + 1))
        self.members = self._names[: options.nodes]
        self.removed: tuple[str, ...] = ()
        self.membership_lock = asyncio.Lock()
        """Held during a membership change: only one change may be in progress."""
        self.client_addresses: dict[str, str] = {}
        self.direct_addresses: dict[str, str] = {}
        self.link_addresses: dict[str, str] = {}
        self.processes: dict[str, ManagedProcess] = {}
        self.disks: dict[str, LossyDisk] = {}
        self.clocks: dict[str, Path] = {}
        self.costs_directory = directory / "costs"
        """See ``chaos.cluster.slow_commands``."""
        self.hosts: Hosts | None = None
        self.is_stopped = False
        self.start_s = 0.0
        """How long the members took to start and serve."""
        self.port_conflicts: list[str] = []
        """After ``stop``: the cluster's addresses on which other programs listen."""

        self._ports = ReservedPorts()
        self._wants = wants
        self._uses_api_port = uses_own_api and target.has_api_port
        self._status_errors: dict[str, str] = {}
        self._server = ProxyServer(
            directory / "logs" / "proxies.log", options.seed, options.proxy_program
        )
        self.proxies = Proxies(self._server.address)
        self.is_toxid = options.proxy_program is None
        self._layout = Layout(
            directory,
            options.heartbeat_ms,
            options.election_ms,
            options.snapshot_count,
            self.members,
        )
        self._control: dict[str, Control] = {}
        self._cuts = Cuts()
        self._former_connections: set[tuple[str, str]] = set()
        """The connections that the ports of the links had before any member ran."""
        self._killed_by: defaultdict[str, set[object]] = defaultdict(set)
        self._paused_by: defaultdict[str, set[object]] = defaultdict(set)

    async def start(self) -> None:
        """Start the proxy server and all members, and wait until each member serves.

        Raises:
            ProcessFailed, ProxyServerError, ClusterFailed: something did not start.
        """
        self.directory.mkdir(parents=True, exist_ok=True)
        await asyncio.to_thread(self._server.start)
        if Feature.HOSTS in self._wants:
            self.hosts = Hosts(self.directory / "hosts")
            await self.hosts.start()
        self._layout = await asyncio.to_thread(self._create_links)
        self._former_connections = connections(self.link_addresses.values())
        for member in self.members:
            await self._launch(member, self._layout)
            self.add_voter(member)
        began_s = time.monotonic()
        await self.wait_serving(START_TIMEOUT_S)
        self.start_s = time.monotonic() - began_s

    async def stop(self) -> None:
        """Stop all processes and the proxy server, and unmount the disks."""
        self.is_stopped = True
        closing = [control.close() for control in self._control.values()]
        await asyncio.gather(*closing, return_exceptions=True)
        self._control.clear()
        await asyncio.gather(
            *(asyncio.to_thread(process.kill) for process in self.processes.values())
        )
        await asyncio.to_thread(self._server.stop)
        if self.hosts is not None:
            await self.hosts.stop()
        addresses = (self._server.address, *self._ports.release())
        self.port_conflicts = list(filter(is_in_use, addresses))
        await asyncio.gather(*(asyncio.to_thread(disk.unmount) for disk in self.disks.values()))

    async def __aenter__(self) -> Cluster:
        try:
            await self.start()
        except BaseException:
            await self.stop()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    def remove_data(self) -> None:
        """Delete the members' data; logs remain."""
        for name in ("data", "disks", "clocks", "costs", "hosts"):
            shutil.rmtree(self.directory / name, ignore_errors=True)

    def data_directory(self, member: str) -> Path:
        return self._layout.data_directory(member)

    def _reserve_addresses(self, member: str) -> MemberAddresses:
        reserve = self._ports.reserve
        client = reserve()
        api = reserve() if self.target.has_api_port else ""
        if self.hosts:
            peer = f"{host_name(member)}:{PEER_PORT}"
        else:
            peer = reserve() if self.target.has_peer_port else client
        return MemberAddresses(peer, client, on_host=self.hosts is not None, api=api)

    def _create_links(self) -> Layout:
        reserve = self._ports.reserve
        addresses = {member: self._reserve_addresses(member) for member in self._names}
        dial = {}
        if not self.hosts:
            for source, target in peer_links(self._names):
                peer = addresses[target].peer
                listen = self.target.link_address(
                    source, target, self._names.index(source) + 1, peer
                )
                if listen.endswith(":0"):
                    listen = reserve()
                link = peer_link(source, target)
                dial[source, target] = self.proxies.create(link, peer, listen)
                self.link_addresses[link] = dial[source, target]
        for member in self._names:
            self._create_client_link(client_link(member), addresses[member])
        return attrs.evolve(self._layout, members=addresses, dial=dial)

    def uses_peer_links(self) -> bool:
        """Return whether a link between members has an open or a recently closed connection."""
        addresses = [self.link_addresses[peer_link(*pair)] for pair in peer_links(self.members)]
        return bool(connections(addresses) - self._former_connections)

    def add_client_links(self, client: str) -> list[str]:
        """Give a client program its own link to each member, and return their addresses."""
        return [
            self._create_client_link(peer_link(client, member), self._layout.members[member])
            for member in self.members
        ]

    def _create_client_link(self, link: str, member: MemberAddresses) -> str:
        upstream = member.api if self._uses_api_port else member.client
        self.link_addresses[link] = self.proxies.create(link, upstream, self._ports.reserve())
        return self.link_addresses[link]

    async def _launch(self, member: str, layout: Layout) -> None:
        self.data_directory(member).mkdir(0o700, parents=True, exist_ok=True)
        if Feature.LOSSY_DISK in self._wants:
            self.disks[member] = LossyDisk(
                member,
                self.directory / "disks" / member,
                self.data_directory(member),
                self.directory / "logs" / f"disk-{member}.log",
                self.options.seed + self._names.index(member),
            )
            await asyncio.to_thread(self.disks[member].mount)
        own = layout.members[member]
        try:
            launch = self.target.launch(member, layout)
            command = launch.command
            if Feature.SLOW_COMMANDS in self._wants:
                command = with_slow_commands(command, self.costs_directory)
            self._control[member] = self.target.control(own.client, CONTROL_TIMEOUT_S)
        except Exception as error:
            raise ClusterFailed(f"cannot start {member}: {_with_line(error)}") from error
        environment = dict(launch.environment)
        if self.hosts is not None:
            addresses = filter(None, (own.client, own.api))
            prefix = await self.hosts.add(member, *addresses, tls=relay_context(self.target))
            command = (*prefix, *command)
        if Feature.CLOCK in self._wants:
            clock = self.directory / "clocks" / member
            clock.parent.mkdir(exist_ok=True)
            clock.write_bytes(CLOCK_FILE.pack(0, 0))
            self.clocks[member] = clock
            environment[CLOCK_FILE_VARIABLE] = str(clock.absolute())
        log_path = self.directory / "logs" / f"{member}.log"
        self.processes[member] = ManagedProcess(member, command, log_path, environment)
        self.processes[member].start()

    # Membership; ``chaos.cluster.membership`` makes the changes.

    def unused_name(self) -> str:
        """Return the name of a member that never existed."""
        for name in self._names:
            if name not in self.members and name not in self.processes:
                return name
        raise ClusterFailed(f"all {len(self._names)} names for members have been used")

    def peer_url(self, member: str) -> str:
        """Return the URL that identifies a member in the group."""
        return self.target.peer_url(member, self._layout)

    @property
    def peer_urls(self) -> dict[str, str]:
        return {name: self.peer_url(name) for name in self._names}

    async def join(self, member: str) -> None:
        """Start a member that was just added to the group."""
        group = (*self.members, member)
        await self._launch(member, attrs.evolve(self._layout, group=group, joins=True))

    def add_voter(self, member: str) -> None:
        """Register a voting member, which also serves clients."""
        if member not in self.members:
            self.members = (*self.members, member)
        self.direct_addresses[member] = self._layout.members[member].client
        self.client_addresses[member] = self.link_addresses[client_link(member)]

    def mark_removed(self, member: str) -> None:
        """Register that a member was removed from the group; its process may still run."""
        self.members = tuple(one for one in self.members if one != member)
        self.removed = (*self.removed, member)
        self.direct_addresses.pop(member, None)
        self.client_addresses.pop(member, None)

    async def restart_removed(self, member: str) -> None:
        """Start a removed member again on its old data."""
        process = self.processes[member]
        await asyncio.to_thread(process.kill)
        await asyncio.to_thread(process.start)

    # Status

    def control(self, member: str) -> Control:
        """Return a client of a member that uses no proxied link."""
        return self._control[member]

    @property
    def reports_leader(self) -> bool:
        """Whether the target can say which member leads."""
        return all(map(reports_leader, self._control.values()))

    @property
    def probe_name(self) -> str:
        return "a linearizable read" if self.target.engine else "the probe"

    async def status(self, member: str) -> MemberStatus | None:
        self._status_errors.pop(member, None)
        try:
            return await ask(self._control[member].status, CONTROL_TIMEOUT_S)
        except CallFailed as error:
            self._status_errors[member] = f"{member}: {error.details}"
            return None

    async def probe(self, member: str, timeout_s: float = CONTROL_TIMEOUT_S) -> None:
        """Raise ``CallFailed`` unless a member serves."""
        await ask(lambda: self._control[member].probe(timeout_s), timeout_s)

    async def leader(self, timeout_s: float = 10.0, among: Sequence[str] | None = None) -> str:
        """Return the leader; if several members claim to lead, the one with the highest term."""
        if not self.reports_leader:
            raise ClusterFailed(f"the Control of {self.target.name} does not define leads()")
        members = among or self.members
        deadline = time.monotonic() + timeout_s
        while True:
            statuses = await asyncio.gather(*(self.status(member) for member in members))
            leaders = [
                (status.term, member)
                for member, status in zip(members, statuses, strict=True)
                if status is not None and status.leads
            ]
            if leaders:
                return max(leaders)[1]
            if time.monotonic() > deadline:
                logs = [f"--- {name}\n{one.log_tail()}" for name, one in self.processes.items()]
                errors = self._status_errors.values()
                raise ClusterFailed("\n".join((f"no leader in {timeout_s:g} s", *errors, *logs)))
            await asyncio.sleep(POLL_S)

    async def serves(self, member: str, timeout_s: float = CONTROL_TIMEOUT_S) -> bool:
        """Whether a member answers the probe."""
        try:
            await self.probe(member, timeout_s)
        except CallFailed:
            return False
        return True

    async def wait_serving(self, timeout_s: float, members: Sequence[str] | None = None) -> None:
        """Wait until all members, or the given ones, answer the probe and listen for clients."""
        deadline = time.monotonic() + timeout_s
        for member in members or self.members:
            process = self.processes[member]
            while member not in self.removed:
                if not process.running:
                    cause = f"{member} ended with exit code {process.exit_code}"
                    if process.exit_code == 0:
                        cause += ", but its command must stay in the foreground"
                    raise ClusterFailed(f"{cause}:\n{process.log_tail()}")
                obstacle = await self._why_not_ready(member)
                if not obstacle:
                    self._check_directory(member)
                    break
                if time.monotonic() > deadline:
                    raise ClusterFailed(
                        f"after {timeout_s:g} s, {member} {obstacle}:\n{process.log_tail()}"
                    )
                await asyncio.sleep(POLL_S)

    def _check_directory(self, member: str) -> None:
        """Fail if a program has kept its data only because the test has replaced its directory."""
        paths = replaced_directories(self.data_directory(member))
        if len(paths) > 1:
            raise ClusterFailed(
                f"{member} chose the data directory {paths[0]}, and {paths[1]} after a restart. "
                "Outside this test, the restart would lose its data. Give the Replica the same "
                "directory at each start"
            )

    async def _why_not_ready(self, member: str) -> str:
        try:
            await self.probe(member)
        except CallFailed as error:
            return f"did not answer {self.probe_name} ({error.details})"
        api = self._layout.members[member].api
        if api and not await accepts_connections(api):
            return f"did not listen on {api}"
        return ""

    # Faults. Several faults may affect one member or link; each fault is an ``owner``, and the
    # effect ends when no owner requests it any more.

    async def kill(self, members: Iterable[str], owner: object = None) -> None:
        """Send SIGKILL to these members; they stay down until the owner restarts them."""
        members = list(members)
        for member in members:
            self._killed_by[member].add(owner)
        await asyncio.gather(
            *(asyncio.to_thread(self.processes[member].kill) for member in members)
        )

    async def end(self, member: str) -> None:
        """Send SIGTERM to a member, and SIGKILL if it does not end in time."""
        await asyncio.to_thread(self.processes[member].stop)

    async def restart(
        self,
        members: Iterable[str],
        owner: object = None,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """Start those of these members that are down, not removed, and not killed by other owners.

        Args:
            owner: whose ``kill`` ends.
            environment: added for this start only.

        Raises:
            ProcessFailed: the program cannot be executed.
        """
        for member in members:
            self._killed_by[member].discard(owner)
            process = self.processes[member]
            stays_down = self._killed_by[member] or member in self.removed
            if not process.running and not stays_down:
                await asyncio.to_thread(process.start, environment)

    async def pause(self, members: Iterable[str], owner: object = None) -> None:
        """Send SIGSTOP to those of these members that run, until the owner resumes them."""
        for member in members:
            self._paused_by[member].add(owner)
            process = self.processes[member]
            if process.running and not process.paused:
                await asyncio.to_thread(process.pause)

    async def resume(self, members: Iterable[str], owner: object = None) -> None:
        """Send SIGCONT to those of these members that no other owner paused."""
        for member in members:
            self._paused_by[member].discard(owner)
            process = self.processes[member]
            if process.paused and not self._paused_by[member]:
                await asyncio.to_thread(process.resume)

    async def cut(self, states: Mapping[str, LinkState], owner: object = None) -> None:
        """Set the states that an owner requests for links, all at the same time."""
        await asyncio.to_thread(self.proxies.set_links, self._cuts.cut(owner, states))

    async def partition(self, groups: Iterable[Sequence[str]], mode: str = "close") -> None:
        await self.cut(states_of(flows_between(groups), mode))

    async def heal(self, owner: object = None) -> None:
        """End an owner's cuts."""
        await self._set_links(self._cuts.heal(owner))

    async def recover(self) -> None:
        """End all faults: heal links and disks, resume and restart the members."""
        await self._set_links(self._cuts.heal_all())
        await asyncio.to_thread(self.proxies.reset)
        for disk in self.disks.values():
            await asyncio.to_thread(disk.heal)
        self._killed_by.clear()
        self._paused_by.clear()
        await self.resume(self.processes)
        await self.restart(self.processes)

    async def _set_links(self, states: Mapping[str, LinkState]) -> None:
        if states:
            await asyncio.to_thread(self.proxies.set_links, states)


def _with_line(error: Exception) -> str:
    """Describe an error, with the line of the function that this module has called."""
    frames = traceback.extract_tb(error.__traceback__)[1:]
    place = f" ({frames[0].filename}, line {frames[0].lineno})" if frames else ""
    return f"{type(error).__name__}: {error}{place}"
