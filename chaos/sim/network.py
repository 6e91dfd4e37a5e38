"""The simulated links between members: delay, loss, duplication, reordering, cuts and stalls.

Delay and loss are decided when a message is sent. A cut is checked when the message would arrive.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, Protocol

from chaos.sim.eventloop import SECOND_US, EventLoop
from chaos.sim.options import Options
from consensus.raft.messages import AnyMessage
from consensus.types import NodeId

LATE_US_MAX: Final = 4 * SECOND_US
"""Longest delay of a late duplicate: several elections."""

Link = tuple[NodeId, NodeId]


class Endpoint(Protocol):
    """A receiver of messages."""

    retired: bool

    def receive(self, message: AnyMessage) -> None:
        """Handle a message."""

    def connection_lost(self, peer: NodeId) -> None:
        """Handle the end of the connection from ``peer``."""


class Network:
    """All links of one cluster."""

    def __init__(self, loop: EventLoop, options: Options) -> None:
        self.endpoints: dict[NodeId, Endpoint] = {}
        self._loop = loop
        self._early_elections = options.early_elections
        self._prng = loop.stream("network")
        self._random = self._prng.random
        self._breaks = loop.stream("streams that break")
        self._low, high = options.delay_us
        self._span = high - self._low
        self._loss = options.loss
        self._duplication = options.duplication
        self._late = options.late_duplicates
        self._in_order = not options.reordering
        self._last: dict[Link, int] = {}
        self._cuts: dict[Link, int] = {}
        self._stalls: dict[Link, int] = {}

    def send(self, message: AnyMessage, send_time_us: int) -> None:
        """Send a message at a time in microseconds."""
        random = self._random
        if self._loss and random() < self._loss:
            self._loop.count("messages lost")
            return
        if self._duplication and random() < self._duplication:
            self._duplicate(message, send_time_us)
        arrives = send_time_us + self._low + int(random() * self._span)
        if self._in_order or self._stalls:
            arrives = self._delayed(message, arrives)
        self._loop.call_at(arrives, self._deliver, message)

    def stream(
        self, message: AnyMessage, send_time_us: int, arrive: Callable[[float], None]
    ) -> None:
        """Transfer a snapshot: ``arrive`` is called once, with the share of it that arrives."""
        link = (message.sender, message.receiver)
        arrives = self._arrival(send_time_us)
        share = 1.0
        if self._prng.random() < self._loss:
            share = self._breaks.random()
        if link in self._cuts:
            share = 0.0
        self._loop.call_at(max(arrives, self._stalls.get(link, 0)), arrive, share)

    def close(self, link: Link) -> None:
        """Close a connection; its receiver notices, unless the link is cut."""
        receiver = self.endpoints.get(link[1])
        if self._early_elections and receiver is not None and link not in self._cuts:
            self._loop.call_at(self._arrival(self._loop.now), receiver.connection_lost, link[0])

    def close_all_from(self, node: NodeId) -> None:
        """Close the connections from a node whose process ended."""
        for name, endpoint in self.endpoints.items():
            if name != node and not endpoint.retired:
                self.close((node, name))

    def cut(self, links: Iterable[Link]) -> None:
        """Cut links, each in one direction. Cuts nest: ``restore`` undoes one of them."""
        for link in links:
            self._cuts[link] = self._cuts.get(link, 0) + 1

    def restore(self, links: Iterable[Link]) -> None:
        """Undo one ``cut`` of each link."""
        for link in links:
            left = self._cuts.get(link, 0) - 1
            if left > 0:
                self._cuts[link] = left
            else:
                self._cuts.pop(link, None)

    def stall(self, links: Iterable[Link], until: int) -> None:
        """Hold messages back on these links, and deliver all of them at the time ``until``."""
        for link in links:
            self._stalls[link] = until

    def heal(self) -> None:
        """End all cuts and stalls, and lose or duplicate no further messages."""
        self._cuts.clear()
        self._stalls.clear()
        self._last.clear()
        self._loss = self._duplication = 0.0

    def _arrival(self, send_time_us: int) -> int:
        return send_time_us + self._low + int(self._prng.random() * self._span)

    def _duplicate(self, message: AnyMessage, send_time_us: int) -> None:
        late = self._late and self._prng.random() < 0.3
        self._loop.count("messages repeated late" if late else "messages repeated")
        span = LATE_US_MAX if late else self._span
        arrives = send_time_us + self._low + int(self._prng.random() * span)
        self._loop.call_at(arrives, self._deliver, message)

    def _delayed(self, message: AnyMessage, arrives: int) -> int:
        link = (message.sender, message.receiver)
        until = self._stalls.get(link, 0)
        if until > arrives:
            self._loop.count("messages stalled")
            arrives = until
        if self._in_order:
            arrives = self._last[link] = max(arrives, self._last.get(link, 0))
        return arrives

    def _deliver(self, message: AnyMessage) -> None:
        if self._cuts and (message.sender, message.receiver) in self._cuts:
            self._loop.count("messages dropped by cuts")
            return
        receiver = self.endpoints.get(message.receiver)
        if receiver is not None:
            receiver.receive(message)
