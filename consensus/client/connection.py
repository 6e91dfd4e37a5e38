"""The client's side of the protocol in ``consensus.client.frames``."""

from __future__ import annotations

import asyncio
import math
import socket
import ssl
import time
from collections.abc import Callable, Collection, Sequence
from typing import Any, Final, NamedTuple

from consensus.calls.links import Link, Outcome, Poll, PollResult
from consensus.client import wire
from consensus.client.failures import CLOSED, TIMEOUT
from consensus.client.frames import (
    RECEIPT_NUMBER,
    UPGRADE_REQUEST,
    UPGRADE_RESPONSE,
    FrameProtocol,
    MalformedFrame,
    encode_frame,
    query_digest,
)
from consensus.client.history import EndpointHistory
from consensus.errors import (
    ConsensusError,
    OutcomeUnknown,
    ProposalDropped,
    ReadFailed,
)
from consensus.machines.outcomes.results import EncodedResult
from consensus.runtime.net.connections import ClosedTransport
from consensus.types import Applied, Consistency

CHECK_S: Final = 0.5
"""Seconds between two checks of the member while requests wait."""
FAILOVER_CHECKS: Final = 3
"""Checks without an answer, or without a leader, after which calls go to another member."""
DEAD_CHECKS: Final = 40
"""Checks without an answer after which the connection is replaced."""
_CHECK_NUMBER: Final = 0
_RESPONSE_FIELDS: Final = 4
_NO_LEADER: Final = "has no leader"
_SLOW_LINK: Final = "was still {} when the time ran out. On a slow link, raise timeout_s"


class PendingRequest(NamedTuple):
    """A request that waits for its response."""

    response: asyncio.Future[Any]
    ends_s: float
    is_write: bool
    repeatable: bool
    operation: str
    data: bytes
    is_local: bool
    """Whether the member can answer without a leader."""


class ClientConnection(FrameProtocol, Link):
    """A connection to one member.

    Args:
        endpoint: its URL.
        has_alternatives: whether the client has other endpoints. Otherwise calls leave only once a
            new connection works, because this member may be the only one.
        history: of the endpoint.
    """

    def __init__(
        self, endpoint: str, has_alternatives: bool, history: EndpointHistory | None = None
    ) -> None:
        super().__init__()
        self.endpoint = endpoint
        self.address = ""
        self.generation = 0
        self.leave: Callable[[Link], None] = lambda _: None
        """Directs the later calls of the client to another connection."""
        self.find_successor: Callable[[bool], bool] = lambda _: False
        """Returns whether a new connection is open, and dials otherwise. With True, the new
        connection counts only if it ``serves``."""
        self._has_alternatives = has_alternatives
        self._history = history or EndpointHistory(endpoint)
        self._is_replaced = False
        self._greeted = asyncio.Event()
        self._pending: dict[int, PendingRequest] = {}
        self._number = _CHECK_NUMBER
        self._member: dict[str, Any] = {}
        self._clock: tuple[int | None, float] = None, 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._checking = False
        self._refusal: dict[str, Any] | None = None
        """The error in the answer to the last check."""
        self._check_sent_s: float | None = None
        self._receipt_s = -math.inf
        self._round_trips_s = 0.0, 0.0
        """Of the last two checks. One alone may be long because the member was frozen."""
        self._silent_checks = self._leaderless_checks = 0
        self._silent_checks_min = FAILOVER_CHECKS
        self._silent_checks_max = FAILOVER_CHECKS

    async def open(self, connected: socket.socket, tls: ssl.SSLContext | None, host: str) -> bool:
        """Switch to frames and get the member's description; return False if it answers HTTP only.

        Raises:
            OSError: the handshake of TLS has failed, or the member has closed the connection.
            ConsensusError: the member is stopping.
        """
        await self._establish(connected, tls, host)
        if self._member:
            self.generation = self._history.generation
            return True
        self.transport.abort()
        if self._refusal is not None:
            raise wire.decode_error(self._refusal)
        if not self.received.startswith(b"HTTP/"):
            raise ConnectionResetError
        return False

    async def _establish(
        self, connected: socket.socket, tls: ssl.SSLContext | None, host: str
    ) -> None:
        await self.loop.create_connection(
            lambda: self, sock=connected, ssl=tls, server_hostname=host if tls else None
        )
        try:
            await self._greeted.wait()
        except BaseException:
            self.transport.abort()
            raise

    def answers(self) -> bool:
        """Return whether it is open, and has received a frame since its endpoint was silent."""
        return self._clock[1] > self._history.silent_s and not self.transport.is_closing()

    def serves(self) -> bool:
        """Return whether the member has last reported a leader and no long query."""
        return bool(self._member.get("has_leader")) and not self._member.get("busy_with")

    def retire(self) -> bool:
        """Retire the client's connections to the endpoint; return False if this one was retired."""
        if self._is_replaced or self.generation != self._history.generation:
            return False
        self._history.avoid(self.address)
        self._history.generation += 1
        return True

    def drain(self) -> None:
        """Move the subscriptions to the successor, and close when the other requests have ended."""
        self._is_replaced = True
        for pending in self._pending.values():
            if pending.ends_s == math.inf:
                self._fail(pending, "has a new connection")
        self._schedule_check()

    def inherit_silence_limit(self) -> None:
        """Continue with the limit of the previous connection, so that a long call ends at last."""
        self._silent_checks_max = max(self._silent_checks_min, self._history.silent_checks_max)

    def machines(self) -> Collection[str]:
        names: list[str] = self._member["machines"]
        return names

    async def deduplication_clock_ms(self, timeout_s: float) -> int | None:
        clock_ms, received_s = self._clock
        # A little slow, so that it is not ahead of the member's clock after a long pause.
        return None if clock_ms is None else clock_ms + int((time.monotonic() - received_s) * 980)

    async def propose_batch(
        self, commands: list[bytes], timeout_s: float, *, checked: bool, deduplicated: bool
    ) -> Sequence[Outcome]:
        if not commands:
            return []
        lengths = [*map(len, commands)]
        try:
            attempt_s = self._attempt_s(timeout_s) if deduplicated else timeout_s
            fields = ["propose", attempt_s, lengths, timeout_s - attempt_s]
            data = b"".join(commands)
            answers = await self._request(fields, data, timeout_s, repeatable=deduplicated)
        except ConsensusError as error:
            return [error] * len(commands)
        return [*map(_decode_outcome, answers)]

    async def query(self, request: Any, consistency: Consistency, timeout_s: float) -> Any:
        fields = ["query", timeout_s, consistency.value, self._attempt_s(timeout_s), True]
        return wire.decode_result(await self._request(fields, request, timeout_s))

    async def poll(self, poll: Poll, timeout_s: float) -> PollResult:
        fields = ["poll", self._attempt_s(timeout_s), *poll[:-1]]
        wait_s = math.inf if poll.waits else timeout_s
        items, cursor = await self._request(fields, poll.request, wait_s)
        return items, cursor

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        host = self.endpoint.partition("://")[2]
        self.transport.write(UPGRADE_REQUEST + f"Host: {host}\r\n\r\n".encode())
        self._check_sent_s = time.monotonic()

    def data_received(self, data: bytes) -> None:
        self._silent_checks = 0
        super().data_received(data)

    def read_upgrade(self) -> None:
        if self.received.startswith(UPGRADE_RESPONSE):
            del self.received[: len(UPGRADE_RESPONSE)]
            self.upgraded = True
            self._note_round_trip()
            self._send_check()
        elif not UPGRADE_RESPONSE.startswith(self.received):
            self.transport.abort()

    def frame_received(self, fields: list[Any], data: bytes) -> None:
        if type(fields) is not list or len(fields) != _RESPONSE_FIELDS:
            raise MalformedFrame("not a response")
        number, clock_ms, answer, error = fields
        self._clock = clock_ms, time.monotonic()
        if number == _CHECK_NUMBER:
            self._checking = False
            self._note_round_trip()
            self._member, self._refusal = answer or self._member, error
            self._greeted.set()
            has_leader = self._member.get("has_leader")
            self._leaderless_checks = 0 if has_leader else self._leaderless_checks + 1
            if digest := self._member.get("busy_with"):
                self._leave_busy_member(digest)
        elif number == RECEIPT_NUMBER:
            self._receipt_s = time.monotonic()
            self._check_sent_s = None  # it waits behind an upload, which is no round trip
            if answer and self._has_alternatives:
                self._leave_slow_link(self._receipt_s + answer)
        elif (pending := self._pending.pop(number, None)) and not pending.response.done():
            if error is None:
                self._silent_checks_max = self._silent_checks_min
                self._history.silent_checks_max = 0
                pending.response.set_result(EncodedResult.of(data.decode()) if data else answer)
            else:
                pending.response.set_exception(wire.client_error(error, write=pending.is_write))

    def connection_lost(self, exc: Exception | None) -> None:
        self._greeted.set()
        if self._timer is not None:
            self._timer.cancel()
        self._fail_all()
        self.transport = ClosedTransport()

    def _fail_all(self) -> None:
        for pending in self._pending.values():
            self._fail(pending, CLOSED.text)

    def _attempt_s(self, left_s: float) -> float:
        """Return how long the member may wait for its group, so that time remains for another.

        This never limits the time in which a query runs, and a command continues to run while it
        is repeated. A member that is working through a queue of commands also uses the rest of the
        time. A follower needs two round trips, each shorter than an election timeout.
        """
        if not self._has_alternatives:
            return left_s
        needed_s = 2 * float(self._member.get("election_timeout_s", 0))
        return min(left_s, max(left_s / 2, 1.0, needed_s))

    def _leave_busy_member(self, digest: list[int]) -> None:
        """End the calls that wait for a long query of the member, but not that query itself."""
        for pending in self._pending.values():
            is_running = query_digest(pending.data[-digest[0] :]) == digest
            if pending.repeatable and not is_running:
                if not self._can_move(needs_service=True):
                    return
                self._fail(pending, "is busy with a long query")

    def _leave_slow_link(self, uploaded_s: float) -> None:
        """End the calls whose time runs out before the upload does, so that they try elsewhere.

        An upload that can finish stays, because the slow part may be the client's own link. For the
        same reason, calls leave each endpoint only once, and stay when they return to it.
        """
        if time.monotonic() < self._history.too_slow_until_s:
            return
        for pending in self._pending.values():
            if pending.repeatable and pending.ends_s - wire.RESPONSE_MARGIN_S < uploaded_s:
                self._history.too_slow_until_s = max(self._history.too_slow_until_s, pending.ends_s)
                self.leave(self)
                self._fail(pending, "is behind a slow link, and needs a higher timeout_s")
        if self._pending and all(pending.response.done() for pending in self._pending.values()):
            self.transport.abort()  # the rest of the upload would slow down the next attempt

    def _can_move(self, *, needs_service: bool) -> bool:
        """Retire this connection; return whether its calls have another one to go to."""
        self.leave(self)
        return self._has_alternatives or self._is_replaced or self.find_successor(needs_service)

    async def _request(
        self, fields: list[Any], data: bytes, timeout_s: float, *, repeatable: bool = True
    ) -> Any:
        is_write = fields[0] == "propose"
        bytes_max = self._member.get("request_bytes_max", wire.REQUEST_BYTES_MAX)
        if len(data) > bytes_max:
            raise wire.CommandTooLarge(f"a request may have {bytes_max} bytes")
        if self.transport.is_closing():
            raise (ProposalDropped if is_write else ReadFailed)(f"{self.endpoint} has disconnected")
        self._number = number = self._number + 1
        response = self.loop.create_future()
        ends_s = time.monotonic() + timeout_s + wire.RESPONSE_MARGIN_S
        is_local = fields[0] == "query" and "serializable" in fields
        pending = PendingRequest(response, ends_s, is_write, repeatable, fields[0], data, is_local)
        return await self._exchange(number, encode_frame([number, *fields], data), pending)

    async def _exchange(self, number: int, frame: bytes, pending: PendingRequest) -> Any:
        self._begin(number, frame, pending)
        try:
            return await pending.response
        finally:
            self._cancel(number)

    def _begin(self, number: int, frame: bytes, pending: PendingRequest) -> None:
        self.send(frame)
        self._pending[number] = pending
        self._schedule_check()

    def _cancel(self, number: int) -> bool:
        """Cancel a request unless the member has answered it; return whether that was needed."""
        if self._pending.pop(number, None) is None or self.loop.is_closed():
            return False
        self.send(encode_frame([number, "cancel", 0]))
        return True

    def _schedule_check(self) -> None:
        if self._timer is None:
            self._timer = self.loop.call_later(CHECK_S, self._check)

    def _send_check(self) -> None:
        self._checking, self._check_sent_s = True, time.monotonic()
        self.send(encode_frame([_CHECK_NUMBER, "describe", 0]))

    def _note_round_trip(self) -> None:
        if self._check_sent_s is not None:
            self._round_trips_s = self._round_trips_s[1], time.monotonic() - self._check_sent_s
            self._silent_checks_min = FAILOVER_CHECKS + int(min(self._round_trips_s) / CHECK_S)

    def _check(self) -> None:
        """End the requests that are overdue, or that another member would answer sooner."""
        self._timer = None
        if not self._pending:
            self._leaderless_checks = 0
            if self._is_replaced:
                self.transport.abort()
            return
        self._schedule_check()
        self._silent_checks += 1
        if not self._checking:
            self._send_check()
        problem = self._reason_to_move()
        answers_alone = problem == _NO_LEADER and self._member.get("answers_alone")
        now_s = time.monotonic()
        for pending in self._pending.values():
            stays = answers_alone and pending.is_local  # the others may have no leader either
            if now_s >= pending.ends_s or (problem and pending.repeatable and not stays):
                self._fail(pending, problem or self._why_late(now_s))
        if self._silent_checks >= DEAD_CHECKS and all(
            pending.repeatable or pending.response.done() for pending in self._pending.values()
        ):
            self.transport.abort()

    def _why_late(self, now_s: float) -> str:
        if now_s < self._receipt_s + FAILOVER_CHECKS * CHECK_S:
            return _SLOW_LINK.format("receiving this client's requests")
        if self.received and self._silent_checks < FAILOVER_CHECKS:
            return _SLOW_LINK.format("sending a response")
        return TIMEOUT.text

    def _reason_to_move(self) -> str:
        """Retire a bad connection; return why its repeatable calls move now, or "" if they stay."""
        if self._silent_checks >= self._silent_checks_max:
            if not self._is_replaced:
                self._history.silent_s = time.monotonic()
            if self._can_move(needs_service=False):
                self._silent_checks_max = 2 * self._silent_checks  # a long command may be the cause
                self._history.silent_checks_max = self._silent_checks_max
                return "does not answer"
        elif self._leaderless_checks >= FAILOVER_CHECKS and self._can_move(needs_service=True):
            return _NO_LEADER
        return ""

    def _fail(self, pending: PendingRequest, reason: str) -> None:
        if not pending.response.done():
            kind = OutcomeUnknown if pending.is_write else ReadFailed
            pending.response.set_exception(kind(f"{self.endpoint} {reason}"))


def _decode_outcome(answer: Any) -> Outcome:
    if isinstance(answer, dict):
        return wire.client_error(answer, write=True)
    try:
        return Applied(answer[0], answer[1], wire.decode_result(answer[2]))
    except wire.UnsupportedResult as error:
        return error
