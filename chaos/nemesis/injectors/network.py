"""Partitions and toxics of network links."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Iterable, Mapping
from typing import Final, cast

import attrs

from chaos.cluster.links import client_link, peer_link, peer_links, states_of
from chaos.nemesis.injectors.base import Injector
from chaos.nemesis.shapes import flows_of
from chaos.toxid.registry import LinkState
from consensus.runtime.net.addresses import split_address

CONNECT_TIMEOUT_S: Final = 1.0
CUT: Final = frozenset({"cut"})
"""toxid's name for the effect of a stalled or closed link."""


_TOXICS: Final[Mapping[str, tuple[str, Mapping[str, str]]]] = {
    "net.bandwidth": ("bandwidth", {"rate": "rate_kb"}),
    "net.slicer": ("slicer", {"average_size": "size", "delay": "delay_us"}),
    "net.limit": ("limit_data", {"bytes": "bytes"}),
    "net.reset": ("reset_peer", {"timeout": "after_ms"}),
    "net.loss": ("retransmit", {"loss_rate": "rate", "delay": "resend_ms"}),
    "net.corrupt": ("corrupt", {"rate": "rate"}),
    "net.drop": ("frames", {"drop": "rate"}),
    "net.duplicate": ("frames", {"duplicate": "rate", "late": "late"}),
    "net.reorder": ("frames", {"reorder": "rate", "late": "late"}),
}
"""The toxic for each fault, and the option that sets each attribute."""


@attrs.define(eq=False)
class LinkInjector(Injector):
    """The base class of faults of links."""

    _links: list[str] = attrs.field(factory=list)
    _before: dict[str, int] = attrs.field(factory=dict)
    _links_are_used: bool = True
    """False if the members of another system bypass the proxies, so that a cut has no effect."""

    def __attrs_post_init__(self) -> None:
        if not self.cluster.target.engine and self.fault.options.get("shape") != "clients":
            self._links_are_used = self.cluster.uses_peer_links()

    @property
    def why_no_effect(self) -> str:
        if self._links_are_used:
            return super().why_no_effect
        return "the members do not use the links; let them connect to the addresses in layout.dial"

    async def stop(self) -> None:
        await self.end_loop()
        await self.cluster.heal(self)

    def target_links(self) -> list[str]:
        """Return the links between the targets and all other members."""
        return [
            peer_link(source, target)
            for source, target in peer_links(self.cluster.members)
            if source in self.targets or target in self.targets
        ]

    async def cut(self, links: Iterable[str], state: LinkState) -> None:
        """Set the state of these links until ``heal``."""
        await self.cluster.cut(dict.fromkeys(links, state), self)

    async def refused(self, links: Iterable[str]) -> str:
        """Return evidence that one of these links refuses connections, or ""."""
        if not self._links_are_used:
            return ""
        for link in links:
            host, port = split_address(self.cluster.link_addresses[link])
            try:
                _, writer = await asyncio.wait_for(
                    asyncio.open_connection(host, port), CONNECT_TIMEOUT_S
                )
            except ConnectionRefusedError:
                return f"connections on {link} are refused"
            except OSError, TimeoutError:
                continue
            writer.close()
        return ""

    async def count_effects(self, names: Collection[str]) -> dict[str, int]:
        """Return how often toxid counted effects with these names, by link."""
        effects = await asyncio.to_thread(self.cluster.proxies.effects)
        return {
            link: sum(counts.get(name, 0) for name in names) for link, counts in effects.items()
        }

    async def counted(
        self, names: Collection[str], links: Iterable[str], before: dict[str, int], what: str
    ) -> str:
        """Return evidence that the effects on one of these links increased, or ""."""
        effects = await self.count_effects(names)
        for link in links:
            times = effects.get(link, 0) - before.get(link, 0)
            if times > 0:
                return f"{what} {times} times on {link}"
        return ""


@attrs.define(eq=False)
class Partition(LinkInjector):
    _states: dict[str, LinkState] = attrs.field(factory=dict)

    async def start(self) -> None:
        mode, shape = self.option("mode", str), self.option("shape", str)
        if shape == "clients":
            state = LinkState.CLOSED if mode == "close" else LinkState.STALLED
            self._states = {client_link(member): state for member in self.targets}
        else:
            flows = flows_of(self.fault, self.targets, self.cluster.members, self.rng)
            self._states = states_of(flows, mode)
        self._before = await self.count_effects(CUT) if self.cluster.is_toxid else {}
        await self.cluster.cut(self._states, self)

    async def evidence(self) -> str:
        """The smaller side of a complete partition does not serve; others show on their links.

        In a system without an engine, an isolated member may still answer the probe.
        """
        isolates = self.option("shape", str) == "isolate"
        if isolates and self.option("direction", str) == "both" and self.cluster.target.engine:
            return await self.not_serving(min(self.targets, self.others, key=len) or self.targets)
        closed = [link for link, state in self._states.items() if state is LinkState.CLOSED]
        if closed:
            return await self.refused(closed)
        return await self.counted(CUT, self._states, self._before, "data was held back")


class Stall(LinkInjector):
    async def start(self) -> None:
        self._links = self.target_links()
        self._before = await self.count_effects(CUT)
        await self.cut(self._links, LinkState.STALLED)

    async def evidence(self) -> str:
        return await self.counted(CUT, self._links, self._before, "data was held back")


@attrs.define(eq=False)
class Flap(LinkInjector):
    _refused: str = ""
    _times: int = 0

    async def start(self) -> None:
        self._links = self.target_links()
        self.start_loop(self._flap())

    async def _flap(self) -> None:
        every_s = self.option("every_s", float)
        running = True
        while running:
            await self.cut(self._links, LinkState.CLOSED)
            self._refused = await self.refused(self._links) or self._refused
            await self.sleep(every_s)
            await self.cluster.heal(self)
            self._times += 1
            running = await self.sleep(every_s)

    async def evidence(self) -> str:
        if self._times < 2 or not self._refused:
            return ""
        return f"{self._refused}; the links closed {self._times} times"


@attrs.define(eq=False)
class Toxic(LinkInjector):
    """All faults that are one toxic in both directions of some links."""

    _names: list[str] = attrs.field(factory=list)

    async def start(self) -> None:
        where = self.option("links", str)
        self._links = self.target_links() if where in ("peers", "all") else []
        if where in ("clients", "all"):
            self._links += [client_link(member) for member in self.targets]
        kind, attributes = self._toxic()
        name = f"{self.fault.kind}-{id(self):x}"
        self._names = [f"{name}_upstream", f"{name}_downstream"]
        add = self.cluster.proxies.add_toxic
        await asyncio.gather(
            *(
                asyncio.to_thread(add, link, kind, attributes, name.rpartition("_")[2], 1.0, name)
                for link in self._links
                for name in self._names
            )
        )
        if kind == "frames":  # it must parse a connection from its first byte on
            await self.cut(self._links, LinkState.CLOSED)
            await self.cluster.heal(self)

    async def evidence(self) -> str:
        can_count = self.cluster.is_toxid and not self.cluster.target.engine
        if self.fault.kind == "net.latency" and not can_count:
            slow_s = (self.option("delay_ms", int) - self.option("jitter_ms", int)) / 1000
            target, began = self.targets[0], time.monotonic()
            served = await self.cluster.serves(target)
            took_s = time.monotonic() - began
            if not served:
                return f"{target} did not serve a linearizable read"
            took = f"a linearizable read at {target} took {took_s * 1000:.0f} ms"
            return took if took_s >= max(slow_s, 0.001) else ""
        what = f"{self.fault.kind} affected data"
        return await self.counted(self._names, self._links, {}, what)

    async def stop(self) -> None:
        remove = self.cluster.proxies.remove_toxic
        await asyncio.gather(
            *(asyncio.to_thread(remove, link, name) for link in self._links for name in self._names)
        )

    def _toxic(self) -> tuple[str, dict[str, float]]:
        """Return the type and the attributes of the toxic (``chaos.toxid``)."""
        if self.fault.kind == "net.latency":  # half of it in each direction
            delay_ms, jitter_ms = self.option("delay_ms", int), self.option("jitter_ms", int)
            return "latency", {"latency": delay_ms // 2, "jitter": jitter_ms // 2}
        if self.fault.kind == "net.swallow":
            return "timeout", {"timeout": 0}
        toxic, options = _TOXICS[self.fault.kind]
        values = self.fault.options
        return toxic, {name: cast(float, values[one]) for name, one in options.items()}
