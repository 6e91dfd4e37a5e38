"""The member's side of the protocol in ``consensus.client.frames``."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import accumulate, pairwise
from typing import Any, Final

from consensus.calls.dispatcher import BATCH_COMMANDS_MAX
from consensus.calls.links import Poll
from consensus.calls.member.link import NodeLink
from consensus.calls.retries import ATTEMPT_S_MAX
from consensus.client import wire
from consensus.client.frames import (
    RECEIPT_NUMBER,
    UPGRADE_REQUEST,
    UPGRADE_RESPONSE,
    FrameProtocol,
    encode_frame,
    query_digest,
)
from consensus.engine import COMMAND_BYTES_MAX
from consensus.errors import ConsensusError, PermissionDenied, QueueFull, ReadFailed, Stopped
from consensus.hosting.ports.permissions import check_command, check_query
from consensus.hosting.ports.unread import PIECE_BYTES, admit_answer
from consensus.machines.outcomes.results import EncodedResult
from consensus.runtime.logs import get_logger
from consensus.runtime.net.request_limits import (
    TOO_MANY_BYTES,
    UNFINISHED_BYTES_MAX,
    UnfinishedRequest,
    request_memory,
)
from consensus.runtime.security.rights import Right, needed_by, needs, require, right_of
from consensus.types import Consistency

log = get_logger(__name__)

REQUESTS_MAX: Final = 20_000
"""Unanswered requests of one connection, including the polls of its subscriptions."""
BUFFER_BYTES_MAX: Final = 64 << 20
"""Unanswered requests of one connection, and responses that its client has not read, in bytes."""
HEADER_BYTES_MAX: Final = 64 << 10
RECEIPT_S: Final = 0.5
"""Seconds between two receipts. Clients leave a member after at least a second of silence."""
ESTIMATE_AFTER_S: Final = 1.5
"""Seconds of an upload after which its speed says more than TCP's slow start."""
BUSY_S: Final = 1.0
"""After a query has run for so long, clients take their other calls to another member."""

ProtocolFactory = Callable[[], asyncio.Protocol]
Operation = Callable[[list[Any], bytes, float, Right], Awaitable[Any]]
"""Receives a request's further fields, its bytes, its timeout and the right of its connection.
Returns the answer as a JSON value. Without ``needs`` it is only for administrators."""


class RelayedError(Exception):
    """An error of another member, which the client receives unchanged."""

    def __init__(self, encoded: dict[str, Any]) -> None:
        self.encoded = encoded


class CallServer:
    """Answers Python clients on a port that it shares with HTTP."""

    def __init__(self, link: NodeLink) -> None:
        self.link = link
        self.connections: set[_ServerConnection] = set()
        self.proposing: set[asyncio.Task[None]] = set()
        self.closed = False
        self.on_denial: Callable[[str, asyncio.BaseTransport], None] = lambda *_: None
        """Receives each of the ``operations`` that fails with ``PermissionDenied``."""
        self.operations: dict[str, Operation] = {
            "propose": needs(Right.CALL, self._propose),
            "query": needs(Right.QUERY, self._query),
            "poll": needs(Right.QUERY, self._poll),
            "describe": needs(Right.QUERY, self._describe),
        }

    def protocol(self, http: ProtocolFactory) -> asyncio.Protocol:
        """Return the protocol of a new connection; ``http`` creates that of any other client."""
        return _ServerConnection(self, http)

    async def close(self, timeout_s: float) -> None:
        """Refuse new requests, wait for the results of commands, and close all connections."""
        self.closed = True
        if self.proposing:
            await asyncio.wait(self.proposing, timeout=timeout_s)
        for connection in tuple(self.connections):
            connection.flush()
            connection.transport.abort()
        await asyncio.sleep(0)

    def clock_ms(self) -> int | None:
        """Return the time that each response carries."""
        return self.link.node.group.deduplication_clock_ms()

    async def _query(self, fields: list[Any], data: bytes, timeout_s: float, right: Right) -> Any:
        group_timeout_s = fields[1] if len(fields) > 1 else timeout_s
        if type(group_timeout_s) not in (int, float) or not 0 <= group_timeout_s <= timeout_s:
            raise wire.BadRequest("the timeout for the group must be a part of the timeout")
        check_query(self.link.node, data, right)
        result = await self.link.query(data, Consistency(fields[0]), timeout_s, group_timeout_s)
        if type(result) is EncodedResult and fields[2:3] == [True]:
            return result.text.encode()
        return wire.encode_result(result)

    async def _poll(self, fields: list[Any], data: bytes, timeout_s: float, right: Right) -> Any:
        poll = Poll._make([*fields, data])
        if poll.kind == "query":
            check_query(self.link.node, poll.addressed_request(), right)
        return await self.link.poll(poll, timeout_s)

    async def _propose(self, fields: list[Any], data: bytes, timeout_s: float, right: Right) -> Any:
        lengths: list[int] = fields[0]
        if len(lengths) > BATCH_COMMANDS_MAX or sum(lengths) != len(data) or min(lengths) < 0:
            raise wire.BadRequest("the lengths do not match the commands")
        commands = [data[start:end] for start, end in pairwise(accumulate(lengths, initial=0))]
        if right is not Right.ADMIN:
            for command in commands:
                check_command(self.link.node, command, right)
        outcomes = await self.link.propose_batch(
            commands, timeout_s, checked=False, deduplicated=False, spare_s=spare_time_s(fields)
        )
        return [
            encode_any_error(each)
            if isinstance(each, Exception)
            else (each.term, each.index, wire.encode_result(each.result))
            for each in outcomes
        ]

    async def _describe(self, *_: object) -> dict[str, Any]:
        node = self.link.node
        try:
            has_leader = node.engine.status().leader is not None and not node.is_halted()
        except ConsensusError:  # it is starting
            has_leader = False
        query = node.queries.long_query()
        is_stuck = query is not None and query.is_abandoned
        return {
            "machines": list(self.link.machines()),
            # A stuck member reports no leader, so that its clients leave it.
            "has_leader": has_leader and not is_stuck,
            "answers_alone": not is_stuck,
            "election_timeout_s": node.engine.election_timeout_s,
            "busy_with": query_digest(query.request) if query and query.seconds > BUSY_S else None,
            "request_bytes_max": self.request_bytes_max(),
        }

    def request_bytes_max(self) -> int:
        """Return the limit for a request, which grows with the member's limit for commands."""
        more = max(0, self.link.node.engine.command_bytes_max - COMMAND_BYTES_MAX)
        return min(wire.REQUEST_BYTES_MAX + more, UNFINISHED_BYTES_MAX - HEADER_BYTES_MAX)


class _ServerConnection(FrameProtocol):
    text_bytes_max = HEADER_BYTES_MAX

    def __init__(self, server: CallServer, http: ProtocolFactory) -> None:
        super().__init__()
        self.data_bytes_max = server.request_bytes_max()
        self._server = server
        self._http = http
        self._requests: dict[int, asyncio.Task[None]] = {}
        self._request_bytes = 0
        self._receipt_due_s: float | None = None
        self._upload_began_s = 0.0
        self._upload_bytes = 0
        self._memory = request_memory()
        self._unfinished = UnfinishedRequest(lambda: self.transport.abort(), self._displaced)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._right = right_of(transport)
        self._server.connections.add(self)
        self._unfinished.update(0)

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        if self.received and not self.transport.is_closing():
            self._unfinished.update(len(self.received))
        if self.upgraded and (self.received or self._skipped_bytes):
            self._confirm_progress(len(data))
        else:
            self._receipt_due_s = None

    def _confirm_progress(self, size: int) -> None:
        """Show that this member runs, because the client's checks wait behind its long request.

        No timer sends a receipt, so an upload that has stalled gets none. Neither does a client
        that has left its answers unread, because its connection is not read either.
        """
        now_s = time.monotonic()
        self._upload_bytes += size
        if self._receipt_due_s is None:
            self._receipt_due_s = now_s + RECEIPT_S
            self._upload_began_s, self._upload_bytes = now_s, size
        elif now_s >= self._receipt_due_s:
            self._receipt_due_s = now_s + RECEIPT_S
            spent_s, needed_s = now_s - self._upload_began_s, None
            if spent_s >= ESTIMATE_AFTER_S:
                needed_s = spent_s * self.missing_bytes() / self._upload_bytes
            self.send(encode_frame([RECEIPT_NUMBER, self._server.clock_ms(), needed_s, None]))

    def connection_lost(self, exc: Exception | None) -> None:
        self._unfinished.finish()
        self.received.clear()
        self._server.connections.discard(self)
        for task in self._requests.values():
            task.cancel()

    def pause_writing(self) -> None:
        self.transport.pause_reading()

    def resume_writing(self) -> None:
        self.transport.resume_reading()

    def read_upgrade(self) -> None:
        received, end = self.received, self.received.find(b"\r\n\r\n")
        is_upgrade = UPGRADE_REQUEST.startswith(received[: len(UPGRADE_REQUEST)])
        if not is_upgrade or (end >= 0 and b"\r\norigin:" in received[:end].lower()):
            self._server.connections.discard(self)
            self._unfinished.finish()
            self.received = bytearray()
            http = self._http()
            self.transport.set_protocol(http)
            http.connection_made(self.transport)
            http.data_received(bytes(received))
        elif end >= 0:
            self._unfinished.finish()
            del received[: end + 4]
            self.upgraded = True
            self.transport.write(UPGRADE_RESPONSE)
        elif len(received) > HEADER_BYTES_MAX:
            self.transport.abort()

    def frame_received(self, fields: list[Any], data: bytes) -> None:
        self._unfinished.finish()
        number, operation, timeout_s, *rest = fields
        if operation == "cancel":
            if number in self._requests:
                self._requests[number].cancel()
        elif number in self._requests or not 0 <= timeout_s <= ATTEMPT_S_MAX:
            raise ValueError("not a request")
        elif self._server.closed:
            self._refuse(number, Stopped("the member is stopping"))
        elif len(self._requests) >= REQUESTS_MAX or self._request_bytes > BUFFER_BYTES_MAX:
            self._refuse(number, QueueFull("this client has too many pending calls and watches"))
        elif not self._memory.reserve(len(data)):
            self._refuse(number, QueueFull(TOO_MANY_BYTES))
        else:
            task = self.loop.create_task(self._respond(number, operation, timeout_s, rest, data))
            self._requests[number] = task
            self._request_bytes += len(data)
            if operation == "propose":
                self._server.proposing.add(task)
            task.add_done_callback(partial(self._forget, number, len(data)))

    async def _respond(
        self, number: int, operation: str, timeout_s: float, fields: list[Any], data: bytes
    ) -> None:
        try:
            if (handler := self._server.operations.get(operation)) is None:
                raise wire.BadRequest(f"this member does not know the operation {operation!r}")
            require(needed_by(handler), self._right, operation)
            answer = await handler(fields, data, timeout_s, self._right)
            unread = len(self.unsent) + self.transport.get_write_buffer_size()
            if unread > BUFFER_BYTES_MAX and operation != "propose":
                raise ReadFailed("this client has not read its earlier responses")
            answer, text = (None, answer) if type(answer) is bytes else (answer, b"")
            frame = encode_frame([number, self._server.clock_ms(), answer, None], text)
            if operation != "propose":
                admit_answer(len(frame))
            if len(self._requests) == 1:  # no other answer can share the write
                self.unsent += frame
                self.flush()
            else:
                self.send(frame)
            if len(self.unsent) > PIECE_BYTES:  # it counts before the next answer is admitted
                self.flush()
        except BaseException as error:
            wire.raise_if_interrupted(error)
            relayed = error.encoded.get("error") if isinstance(error, RelayedError) else None
            if isinstance(error, PermissionDenied) or relayed == PermissionDenied.__name__:
                self._server.on_denial(operation, self.transport)
            self._refuse(number, error)

    def _displaced(self) -> None:
        try:
            self._refuse(self.skip_frame()[0], QueueFull(TOO_MANY_BYTES))
        except ValueError, TypeError, LookupError, RecursionError:
            self.transport.abort()

    def _refuse(self, number: int, error: BaseException) -> None:
        self.send(encode_frame([number, self._server.clock_ms(), None, encode_any_error(error)]))

    def _forget(self, number: int, size: int, task: asyncio.Task[None]) -> None:
        del self._requests[number]
        self._receipt_due_s = None  # the response serves as a receipt
        self._request_bytes -= size
        self._memory.release(size)
        self._server.proposing.discard(task)


def spare_time_s(fields: Sequence[Any]) -> float:
    """Return the ``TimeoutGroup.spare_s`` of a "propose" request."""
    spare_s = fields[1] if len(fields) > 1 else 0
    if type(spare_s) not in (int, float) or not 0 <= spare_s <= ATTEMPT_S_MAX:
        raise wire.BadRequest("the spare time must be a number of seconds")
    return float(spare_s)


def encode_any_error(error: BaseException) -> dict[str, Any]:
    """Return the error of a request as its client receives it."""
    if isinstance(error, RelayedError):
        return error.encoded
    if not isinstance(error, ConsensusError):  # raised by the machine
        log.error("request failed", exc_info=error)
        return wire.encode_failure(error)
    return wire.encode_error(error)[1]
