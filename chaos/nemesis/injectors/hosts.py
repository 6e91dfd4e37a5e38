"""Dropped packets, dead hosts, changed addresses and failing DNS (see ``chaos.cluster.hosts``)."""

from __future__ import annotations

import math

import attrs

from chaos.cluster.hosts import Hosts, host_name
from chaos.cluster.links import flows_between
from chaos.cluster.nameserver import NameFault
from chaos.nemesis.injectors.base import Injector


class HostInjector(Injector):
    @property
    def hosts(self) -> Hosts:
        assert self.cluster.hosts is not None, "these faults want hosts"
        return self.cluster.hosts

    async def evidence(self) -> str:
        return await self.not_serving(self.targets)


class DroppedPackets(HostInjector):
    async def start(self) -> None:
        groups = [self.others, *([target] for target in self.targets)]
        await self.hosts.drop(flows_between(groups), self)

    async def stop(self) -> None:
        await self.hosts.heal(self)


class DeadHost(HostInjector):
    """host.crash and host.move."""

    async def start(self) -> None:
        for target in self.targets:
            await self.hosts.disconnect(target)
        await self.cluster.kill(self.targets, self)

    async def stop(self) -> None:
        for target in self.targets:
            await self.hosts.replace(target, new_address=self.fault.kind == "host.move")
        await self.cluster.restart(self.targets, self)


@attrs.define(eq=False)
class BadAnswers(HostInjector):
    """dns.slow and dns.dead_address. The targets restart, so that names are looked up."""

    _change: NameFault = attrs.field(init=False)

    async def start(self) -> None:
        names = frozenset(map(host_name, self.cluster.members))
        if self.fault.kind == "dns.slow":
            self._change = NameFault(names, delay_s=self.option("delay_ms", int) / 1000)
        else:
            self._change = NameFault(names, dead_address=True)
        self.hosts.name_server.faults.add(self._change)
        await self.cluster.kill(self.targets, self)
        await self.cluster.restart(self.targets, self)

    async def evidence(self) -> str:
        count = self._change.queries
        return f"{count} DNS queries were affected" if count else ""

    async def stop(self) -> None:
        self.hosts.name_server.faults.discard(self._change)
        await self.cluster.restart(self.targets, self)


class HangingName(BadAnswers):
    """dns.hang. Another member restarts late, when unanswered lookups have accumulated."""

    async def start(self) -> None:
        self._change = NameFault(frozenset(map(host_name, self.targets)), delay_s=math.inf)
        self.hosts.name_server.faults.add(self._change)
        await self.cluster.kill(self.targets, self)
        await self.sleep(0.75 * self.fault.for_s)
        other = [self.rng.choice(self.others)]
        await self.cluster.kill(other, self)
        await self.cluster.restart(other, self)
