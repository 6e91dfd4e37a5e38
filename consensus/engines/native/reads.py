"""Linearizable reads, and requests to the application on the leader.

Both need a round of heartbeats after the call, which confirms that the leader still leads.
"""

from __future__ import annotations

import asyncio
import secrets
from typing import Final, NamedTuple

import attrs

from consensus.engine import COMMAND_BYTES_LIMIT, EngineHost
from consensus.engines.native.config import EngineConfig, Services
from consensus.engines.native.driver import Driver, ReadDone
from consensus.errors import CommandTooLarge, ConsensusError, NotLeader, ReadFailed, Stopped
from consensus.raft.core import Core
from consensus.runtime.concurrency.deadlines import Deadlines
from consensus.runtime.logs import get_logger
from consensus.transport import wire_pb2 as wire
from consensus.transport.tcp import TcpTransport
from consensus.types import NodeId

log = get_logger(__name__)

PENDING_MAX: Final = 10_000
"""Requests without a response. More are refused with ``ReadFailed``."""

ROUND_TICKS: Final = 5
"""Ticks until a request without a response is repeated. On a slow link the response to the first
one arrives later than that, and still counts."""
REQUEST_ELECTION_TIMEOUTS: Final = 2
"""Election timeouts after which the requests of a read are forgotten, and a new series begins."""
RETRY_TICKS: Final = 0.25
"""Ticks until a request is repeated that no leader accepted."""


@attrs.define(eq=False)
class Reads:
    """Confirms the reads of one member."""

    _config: EngineConfig
    _driver: Driver
    _services: Services
    _deadlines: Deadlines = attrs.field(factory=Deadlines, init=False)
    _as_leader: set[ReadDone] = attrs.field(factory=set, init=False)

    async def read_index(self, timeout_s: float) -> int:
        """Return an applied command index that is safe to read at; see ``Engine.read_index``."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        series_s = REQUEST_ELECTION_TIMEOUTS * self._config.transport.election_timeout_s
        while (left_s := deadline - loop.time()) > 0:
            command_index = await self.request(min(left_s, series_s))
            if command_index is not None:
                return command_index
        raise ReadFailed(f"no leader confirmed the read in {timeout_s:g} s")

    async def request(self, timeout_s: float) -> int | None:
        """Ask the leader; return None if it refuses, or does not confirm an index in time."""
        if self._driver.closed:
            raise Stopped("the engine was stopped")
        loop = asyncio.get_running_loop()
        responses: list[int | None] = []

        def wake() -> None:
            if not woken.done():
                woken.set_result(None)

        def done(command_index: int | None) -> None:
            responses.append(command_index)
            wake()

        left_s, requests = timeout_s, 0
        try:
            while left_s > 0 and not (responses or self._driver.closed):
                woken: asyncio.Future[None] = loop.create_future()
                round_s = min(left_s, ROUND_TICKS * self._config.tick_s)
                left_s, requests = left_s - round_s, requests + 1
                if self._driver.core.is_leader:
                    self._as_leader.add(done)
                self._driver.read_index(done)
                self._services.wake()
                deadline = self._deadlines.add(round_s, wake)
                try:
                    await woken
                finally:
                    deadline.cancel()
        finally:
            self._as_leader.discard(done)
            if len(responses) < requests:
                self._driver.cancel_read(done)
        if not responses:
            return None
        if responses[0] is None:
            await asyncio.sleep(min(timeout_s, RETRY_TICKS * self._config.tick_s))
        return responses[0]

    def leadership_lost(self) -> None:
        """End the requests of a leader: with a stalled disk it does not apply their index."""
        for done in self._as_leader:
            done(None)


class _SentRequest(NamedTuple):
    receiver: NodeId
    interruptions: int
    """The transport's count for the receiver, from before the request was sent."""
    response: asyncio.Future[bytes]


@attrs.define(eq=False)
class LeaderRequests:
    """The requests that this member sends, and those that it answers as the leader."""

    _core: Core
    _host: EngineHost
    _reads: Reads
    _transport: TcpTransport
    _pending: dict[int, _SentRequest] = attrs.field(factory=dict, init=False)
    _number: int = attrs.field(factory=lambda: secrets.randbits(62), init=False)
    """Starts at random, because the leader may still answer a request from before a restart."""

    async def ask(self, request: bytes, timeout_s: float) -> bytes:
        """Return the leader's response; see ``Engine.ask_leader``."""
        if len(request) > COMMAND_BYTES_LIMIT:
            raise CommandTooLarge(
                f"a request of {len(request)} bytes was not sent: at most "
                f"{COMMAND_BYTES_LIMIT} are allowed"
            )
        leader = self._core.leader
        if leader is None:
            raise NotLeader(None)
        try:
            async with asyncio.timeout(timeout_s):
                if leader == self._core.node_id:
                    return await self._answer(request, timeout_s)
                return await self._send(leader, request)
        except TimeoutError:
            raise ReadFailed(f"the leader did not answer in {timeout_s:g} s") from None

    async def handle_request(self, sender: NodeId, ask: wire.Ask, timeout_s: float) -> None:
        """Answer a request of another member."""
        answer = wire.Answer(number=ask.number)
        try:
            response = await self._answer(ask.request, timeout_s)
            if len(response) > COMMAND_BYTES_LIMIT:
                raise ReadFailed(
                    f"the leader's answer has {len(response)} bytes; at most {COMMAND_BYTES_LIMIT} "
                    "are sent"
                )
            answer.response = response
        except NotLeader:
            answer.not_leader = True
        except ConsensusError as error:
            answer.failure = str(error)
        except Exception as error:
            log.error("a member's request failed", peer=sender, exc_info=error)
            answer.failure = f"the leader failed to answer: {type(error).__name__}"
        self._transport.send(sender, wire.Envelope(answer=answer))
        self._transport.flush()

    def handle_response(self, answer: wire.Answer) -> None:
        """Finish a request of this member."""
        sent = self._pending.get(answer.number)
        if sent is None or sent.response.done():
            return
        future = sent.response
        if answer.not_leader:
            future.set_exception(NotLeader(None))
        elif answer.failure:
            future.set_exception(ReadFailed(answer.failure))
        else:
            future.set_result(answer.response)

    def tick(self) -> None:
        """Fail the requests that may have been lost, so that their callers can retry in time.

        The transport resends nothing, and a connection can fail without a change of the leader.
        """
        for receiver, interruptions, future in self._pending.values():
            if interruptions != self._transport.interruptions(receiver) and not future.done():
                future.set_exception(ReadFailed("the connection to the leader was interrupted"))

    def leader_changed(self, leader: NodeId | None) -> None:
        """Fail the requests to earlier leaders."""
        self._fail(NotLeader(leader), except_to=leader)
        if not self._core.is_leader:
            self._reads.leadership_lost()

    def stop(self) -> None:
        """Fail all requests, because this member stops."""
        self._fail(Stopped("the engine was stopped"))

    def _fail(self, error: ConsensusError, except_to: NodeId | None = None) -> None:
        for receiver, _, future in self._pending.values():
            if receiver != except_to and not future.done():
                future.set_exception(error)

    async def _answer(self, request: bytes, timeout_s: float) -> bytes:
        if not self._core.is_leader:
            raise NotLeader(self._core.leader)
        if await self._reads.request(timeout_s) is None:
            raise NotLeader(None)
        return await self._host.answer(request)

    async def _send(self, leader: NodeId, request: bytes) -> bytes:
        if len(self._pending) >= PENDING_MAX:
            raise ReadFailed(f"{PENDING_MAX} requests to the leader have no response yet")
        self._number += 1
        number = self._number
        future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._pending[number] = _SentRequest(leader, self._transport.interruptions(leader), future)
        try:
            ask = wire.Ask(number=number, request=request)
            self._transport.send(leader, wire.Envelope(ask=ask))
            self._transport.flush()
            return await future
        finally:
            del self._pending[number]
