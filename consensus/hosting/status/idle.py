"""Lets an idle group stop exchanging reports that do not change.

After two equal exchanges, a follower sends a watch request, which the leader holds until its view
changes. While that request is open, both still check for changes at the usual interval, so news
travels as fast as with regular exchanges. Silence therefore means "unchanged", and any message from
a member, such as a heartbeat, confirms its last details.

That conclusion would be wrong for a member that has restarted, or whose news was lost. So a watch
is valid only while the term and the connections in both directions stay as they were, and it ends
after ``WATCH_S`` in any case. A member that shuts down stops checking for changes before its
heartbeats stop, so it ends its watches first.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator
from time import monotonic
from typing import Final

import attrs

from consensus import __version__
from consensus.engine import Engine
from consensus.errors import ConsensusError, ReadFailed
from consensus.report import MemberDetails, MemberView
from consensus.services.service import LeaderRequest
from consensus.types import NodeId

WATCH_REQUEST: Final = LeaderRequest(b"watch report ")
"""Has the follower's name, and whether the watch begins or ends."""
WATCH_S: Final = 15.0
END_TIMEOUT_S: Final = 0.05
"""The request that ends a watch needs no answer, and must not delay a shutdown."""

View = tuple[MemberView, ...]


@attrs.frozen(eq=False)
class _ReportWatch:
    members: list[NodeId]
    """Those whose changes would end the watch."""
    term: int
    connections: dict[NodeId, int]
    view: View
    ended: asyncio.Event = attrs.Factory(asyncio.Event)


class ReportWatches:
    """The open watch requests of one member, as a follower or as the leader."""

    def __init__(self, engine: Callable[[], Engine], silence_s: float) -> None:
        self._engine = engine
        self._silence_s = silence_s
        self._open: set[_ReportWatch] = set()
        self._is_checking = False

    def __bool__(self) -> bool:
        return bool(self._open)

    @contextlib.contextmanager
    def checking(self) -> Iterator[None]:
        """Accept watch requests. Meanwhile, the caller must call ``end_outdated`` regularly."""
        self._is_checking = True
        try:
            yield
        finally:
            self._is_checking = False
            self._end(lambda _: True)

    def can_watch(self, view: View) -> bool:
        """Return whether all members are available and connected, and know watch requests."""
        connected = {self._engine().node_id, *self._connections()}
        return all(
            member.available and member.name in connected and member.release == __version__
            for member in view
        )

    async def watch(self, view: View, has_news: Callable[[], bool], interval_s: float) -> bool:
        """As a follower, wait until an exchange is due. Return False if the request has failed."""
        engine = self._engine()
        asking = asyncio.create_task(self._ask(engine))
        try:
            with self._opened([member.name for member in view], view) as watch:
                while not asking.done():
                    await asyncio.wait([asking], timeout=interval_s)
                    if has_news() or not self._is_valid(watch):
                        return True
                return asking.result()
        except asyncio.CancelledError:
            with contextlib.suppress(ConsensusError):
                await WATCH_REQUEST.ask(engine, (engine.node_id, False), END_TIMEOUT_S)
            raise
        finally:
            asking.cancel()
            await asyncio.wait([asking])

    async def _ask(self, engine: Engine) -> bool:
        try:
            timeout_s = WATCH_S + engine.scaled_timeout_s(self._silence_s)
            await WATCH_REQUEST.ask(engine, (engine.node_id, True), timeout_s)
        except ConsensusError:
            return False
        return True

    async def hold(self, name: NodeId, view: View) -> None:
        """As the leader, wait until a follower that has ``view`` needs another exchange."""
        if not self._is_checking:
            raise ReadFailed("the leader is starting or stopping")
        with self._opened([name], view) as watch, contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WATCH_S):
                await watch.ended.wait()

    def end_outdated(self, view: View) -> None:
        """As the leader, answer the followers that do not have the current ``view``."""
        current = timeless_view(view)
        self._end(lambda watch: watch.view != current or not self._is_valid(watch))

    def release(self, name: NodeId) -> None:
        """As the leader, stop relying on a follower to announce its changes."""
        self._end(lambda watch: name in watch.members)

    def _end(self, condition: Callable[[_ReportWatch], bool]) -> None:
        for watch in list(filter(condition, self._open)):
            self._open.remove(watch)
            watch.ended.set()

    def confirmations(self) -> Iterator[tuple[NodeId, float]]:
        """Yield each watched member, with the last time at which its news could have arrived."""
        for watch in self._open:
            if self._is_valid(watch):
                engine = self._engine()
                heard_s = {name: it.received_s or 0.0 for name, it in engine.stats().peers.items()}
                leader_s = heard_s.get(engine.status().leader or "", monotonic())
                for name in heard_s.keys() & watch.members:
                    yield name, min(heard_s[name], leader_s)

    @contextlib.contextmanager
    def _opened(self, members: list[NodeId], view: View) -> Iterator[_ReportWatch]:
        term = self._engine().status().term
        watch = _ReportWatch(members, term, self._connections(), timeless_view(view))
        self._open.add(watch)
        try:
            yield watch
        finally:
            self._open.discard(watch)

    def _is_valid(self, watch: _ReportWatch) -> bool:
        term = self._engine().status().term
        return watch.term == term and watch.connections == self._connections()

    def _connections(self) -> dict[NodeId, int]:
        """Return the peers that answer, each with a number that grows when either reconnects."""
        engine = self._engine()
        since_s = monotonic() - engine.scaled_timeout_s(self._silence_s)
        return {
            name: traffic.disconnects + traffic.accepted_connections
            for name, traffic in engine.stats().peers.items()
            if traffic.connected and traffic.received_s and traffic.received_s > since_s
        }


def timeless_view(view: Iterable[MemberView]) -> View:
    """Return a view without the durations that grow in an idle, healthy group."""
    return tuple(
        attrs.evolve(it, last_contact_s=None, details=it.details and timeless(it.details))
        for it in view
    )


def timeless(details: MemberDetails) -> MemberDetails:
    backup = details.backup and attrs.evolve(details.backup, age_s=None)
    return attrs.evolve(details, age_s=0.0, uptime_s=0.0, backup=backup)


def later(details: MemberDetails, by_s: float) -> MemberDetails:
    """Return what an unchanged member would report ``by_s`` seconds later."""
    backup = details.backup
    if backup and backup.age_s is not None:
        backup = attrs.evolve(backup, age_s=backup.age_s + by_s)
    return attrs.evolve(details, uptime_s=details.uptime_s + by_s, backup=backup)
