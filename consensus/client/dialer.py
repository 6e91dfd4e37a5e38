"""Opens and replaces the connection to one endpoint.

A load balancer or a name can hide several members behind an endpoint, so a client fails over by
replacing its connection. A connection that is silent, or whose member has no leader or refuses a
call, is *retired*, together with the client's other connections to that endpoint:

- The next call dials, beginning with another address. If that is slow or fails, the call uses the
  retired connection again, unless that connection is silent.
- A replaced connection closes when its calls have ended. They may still be answered, because a long
  command also makes a healthy member silent.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Coroutine
from typing import Any, Final

import attrs

from consensus.client.connection import ClientConnection
from consensus.client.failures import TIMEOUT, Failure
from consensus.client.history import EndpointHistory
from consensus.client.http import HttpLink
from consensus.client.refusals import Refusals
from consensus.errors import NotLeader

CONNECT_TIMEOUT_S: Final = 1.0
"""Seconds that a call waits for a dial. The dial then continues beside the next one."""
REPLACE_TIMEOUT_S: Final = 0.25
"""Seconds that a call waits for a dial while the retired connection still answers."""
REDIAL_S: Final = 0.5
"""A connection that answers is kept so long. Otherwise each refused attempt costs a handshake."""
REDIAL_S_MAX: Final = 4.0
"""That time doubles up to this limit while members with a leader refuse calls, as in a switch."""
DIALS_MAX: Final = 4
HTTP_ONLY_S: Final = 10.0
"""Seconds until a member that answered HTTP only is asked again: its proxy may be gone."""

RemoteLink = ClientConnection | HttpLink


@attrs.define
class Dial:
    """One attempt to connect. ``address`` is set once an address has accepted the connection."""

    timeout_s: float
    address: str = ""


class Dialer:
    """The connection to one endpoint. Other threads than the event loop's only read it.

    Args:
        connect: makes a dial; returns the link, or the reason why there is none.
        refusals: shared by all dialers of the client.
    """

    def __init__(
        self,
        history: EndpointHistory,
        connect: Callable[[Dial], Coroutine[Any, Any, RemoteLink | Failure]],
        refusals: Refusals,
    ) -> None:
        self.link: RemoteLink | None = None
        self.successor: RemoteLink | None = None
        """The result of the last dial. Only ``connect`` makes it the link, so that no connection is
        replaced while a blocking call uses it."""
        self.dials: dict[asyncio.Task[None], Dial] = {}
        self._history = history
        self._connect = connect
        self._refusals = refusals
        self._dialled_s = -math.inf
        self._redial_s = REDIAL_S
        self._failure: Failure | None = None
        self._replaced: list[ClientConnection] = []
        self.last_waiter: asyncio.Future[None] | None = None
        """While calls are in ``connect``, this is done when the last of them returns."""

    def current(self) -> RemoteLink | None:
        """Return the link, unless it is closed or retired."""
        link = self.link
        if link is None:
            return None
        if isinstance(link, ClientConnection):
            is_retired = link.generation != self._history.generation
            return None if is_retired or link.transport.is_closing() else link
        return link if time.monotonic() < link.created_s + HTTP_ONLY_S else None

    async def connect(self, timeout_s: float) -> RemoteLink:
        """Return a new link, or else a retired one that answers; raise ``NotLeader`` otherwise.

        Calls get the link in the order in which they asked for it, so their commands keep it too.
        """
        earlier = self.last_waiter
        own = self.last_waiter = asyncio.get_running_loop().create_future()
        try:
            link = await self._find_link(timeout_s)
            if earlier is not None and not earlier.done():
                await asyncio.wait([earlier], timeout=REPLACE_TIMEOUT_S)
            return link
        finally:
            own.set_result(None)
            if self.last_waiter is own:
                self.last_waiter = None

    async def _find_link(self, timeout_s: float) -> RemoteLink:
        self._adopt_successor()
        if self.current() is None:
            if (retired := self._answering()) is None:
                await self._replace(timeout_s, min(timeout_s, CONNECT_TIMEOUT_S))
            elif self.dials or self._allow_redial(retired):
                await self._replace(timeout_s, min(timeout_s / 2, REPLACE_TIMEOUT_S))
        if (answering := self._answering()) is not None:
            answering.generation = self._history.generation
        if (link := answering or self.current()) is None:
            failure = self._failure or TIMEOUT
            raise NotLeader(None, f"{self._history.endpoint} {failure.text}")
        return link

    def obstacle(self) -> str:
        """Return why the endpoint did not serve when it was last used, or ""."""
        link = self._answering()
        if link is not None and not link.serves():
            return f"{self._history.endpoint} answers, but has no leader or is busy"
        return f"{self._history.endpoint} {self._failure.text}" if self._failure else ""

    def dial(self, timeout_s: float = 0) -> None:
        """Begin to open a successor, unless a recent dial is running."""
        now_s = time.monotonic()
        if self.dials and now_s < self._dialled_s + CONNECT_TIMEOUT_S:
            return
        self._dialled_s = now_s
        if isinstance(self.successor, ClientConnection):
            self._history.avoid(self.successor.address)
        for unanswered in self.dials.values():
            self._history.avoid(unanswered.address)
        if len(self.dials) >= DIALS_MAX:  # the oldest dials continue, for a distant member
            next(reversed(self.dials)).cancel()
        dial = Dial(timeout_s)
        task = asyncio.create_task(self._run(dial))
        self.dials[task] = dial
        task.add_done_callback(self.dials.pop)

    def is_connected(self) -> bool:
        """Return whether a call would get a link, even if no further dial succeeded."""
        return (self.successor or self.current() or self._answering()) is not None

    def cancel_dials(self) -> None:
        """Cancel the dials. The calls that wait for them continue immediately."""
        for task in self.dials:
            task.cancel()

    def abort(self) -> None:
        """Cancel the dials, and close all connections."""
        self.cancel_dials()
        for link in (self.link, self.successor, *self._replaced):
            if isinstance(link, ClientConnection):
                link.transport.abort()

    def _answering(self) -> ClientConnection | None:
        link = self.link
        return link if isinstance(link, ClientConnection) and link.answers() else None

    def _allow_redial(self, retired: ClientConnection) -> bool:
        age_s = time.monotonic() - self._dialled_s
        if age_s > 2 * REDIAL_S_MAX or not retired.serves():
            self._redial_s = REDIAL_S
        if age_s < self._redial_s:
            return False
        self._redial_s = min(2 * self._redial_s, REDIAL_S_MAX)
        return True

    async def _replace(self, timeout_s: float, wait_s: float) -> None:
        self.dial(timeout_s)
        await asyncio.wait([*self.dials], timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
        self._adopt_successor()

    async def _run(self, dial: Dial) -> None:
        outcome = await self._connect(dial)
        if isinstance(outcome, Failure):
            self._failure = outcome
            self._history.avoid(dial.address)
            self._refusals.note_failure(self._history.endpoint, outcome)
            return
        serves = not isinstance(outcome, ClientConnection) or outcome.serves()
        self._refusals.note_accepted(self._history.endpoint, serves=serves)
        if isinstance(self.successor, ClientConnection):
            self.successor.transport.abort()
        self.successor = outcome
        self._failure = None
        for task in self.dials.keys() - {asyncio.current_task()}:
            task.cancel()

    def _adopt_successor(self) -> None:
        if self.successor is None:
            return
        if isinstance(self.link, ClientConnection):
            self.link.drain()
            self._replaced.append(self.link)
        self._replaced = [link for link in self._replaced if not link.transport.is_closing()]
        self.link = self.successor
        self.successor = None
        if isinstance(self.link, ClientConnection):
            self.link.inherit_silence_limit()
