"""A read-only node: it follows one member, and sends its calls through it (see ``feed``)."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Collection
from typing import Any, Final

import attrs

from consensus.runtime.logs import get_logger
from consensus.syncobj.cluster.backend import Request, View
from consensus.syncobj.cluster.feed import MemberStatus
from consensus.syncobj.cluster.loop import TickLoop
from consensus.syncobj.config import FAIL_REASON, SyncObjConf
from consensus.syncobj.errors import SyncObjException
from consensus.syncobj.net.channel import MessageChannel
from consensus.syncobj.net.network import Network, Purpose
from consensus.syncobj.state.commands import HEADER
from consensus.syncobj.state.machine import SyncObjMachine
from consensus.syncobj.state.pending import PendingCalls
from consensus.transport.dialling import LogThrottle, unreachable_reason

log = get_logger(__name__)

RETRY_S: Final = 0.25


@attrs.define(eq=False)
class _FeedConnection:
    """A connection to a member, with what has arrived on it."""

    channel: MessageChannel
    status: MemberStatus = attrs.field(factory=lambda: MemberStatus("", frozenset(), 0, None, None))
    received_s: float = attrs.field(factory=time.monotonic)
    chunks: list[bytes] = attrs.field(factory=list)
    answers: dict[int, asyncio.Future[int]] = attrs.field(factory=dict)
    ready: bool = False
    subscribed: bool = False


class ReadOnlyNode:
    """The ``Backend`` of a node without an address."""

    def __init__(
        self,
        members: Collection[str],
        conf: SyncObjConf,
        machine: SyncObjMachine,
        pending: PendingCalls,
        network: Network,
        loop: TickLoop,
    ) -> None:
        self.failure = ""
        self._members = frozenset(members)
        self._conf = conf
        self._machine = machine
        self._pending = pending
        self._network = network
        self._loop = loop
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._connections: dict[str, _FeedConnection] = {}
        self._source: _FeedConnection | None = None
        self._last_header = b""
        self._request_numbers = itertools.count()
        self._ready = False

    async def start(self) -> None:
        self._set_members(self._members)

    async def stop(self) -> None:
        self._set_members(frozenset())

    def halt(self, reason: str) -> None:
        self.failure = self.failure or reason

    def view(self) -> View:
        view = View(self._members, self._members.intersection(self._connections), ready=self._ready)
        source = self._source
        if source is None or not self._is_usable(source, self._conf.connectionTimeout):
            return view
        status = source.status
        return view._replace(
            term=status.term,
            leader=status.leader,
            can_submit=source.ready,
            code_version_max=status.code_version_max,
        )

    def submit(self, command: bytes) -> None:
        if self._source is not None:
            self._source.channel.send(("submit", command))

    def compact(self) -> None:
        """Do nothing: a read-only node has no log."""

    async def request(self, request: Request, address: str) -> int:
        if request == "transfer":
            return FAIL_REASON.NOT_LEADER
        if self._source is None:
            return FAIL_REASON.MISSING_LEADER
        number = next(self._request_numbers)
        answer = self._source.answers[number] = asyncio.Future[int]()
        self._source.channel.send(("request", number, request, address))
        return await asyncio.shield(answer)

    def _set_members(self, members: frozenset[str]) -> None:
        self._members = members
        for address in self._tasks.keys() - members:
            self._tasks.pop(address).cancel()
        for address in members - self._tasks.keys():
            self._tasks[address] = self._loop.spawn(self._keep_connected(address))

    async def _keep_connected(self, address: str) -> None:
        failures = LogThrottle()
        while not self.failure:
            try:
                channel = MessageChannel(*await self._network.connect(address, Purpose.READ_ONLY))
            except OSError as error:
                if failures.is_due(reason := unreachable_reason(error)):
                    report = log.warning if self._source is None else log.info
                    report("a member cannot be reached", address=address, reason=reason)
            else:
                await self._receive_all(address, _FeedConnection(channel))
            await asyncio.sleep(RETRY_S)

    async def _receive_all(self, address: str, connection: _FeedConnection) -> None:
        self._connections[address] = connection
        try:
            while True:
                try:
                    message = await connection.channel.receive()
                except OSError:
                    return
                self._handle(address, connection, message)
                connection.received_s = time.monotonic()
        except Exception as error:
            log.exception("the state of the cluster cannot be applied")
            self.halt(f"the state of the cluster cannot be applied: {error}")
        finally:
            self._connections.pop(address, None)
            connection.channel.abort()
            for answer in connection.answers.values():
                answer.set_result(FAIL_REASON.UNKNOWN_OUTCOME)
            if self._source is connection:
                self._source = None

    def _handle(self, address: str, connection: _FeedConnection, message: Any) -> None:
        match message:
            case ("status", fields):
                connection.status = MemberStatus(*fields)
                self._consider_source(connection)
                if connection is self._source and self._conf.dynamicMembershipChange:
                    self._set_members(connection.status.others | {address})
            case ("answer", number, reason):
                connection.answers.pop(number).set_result(reason)
            case ("unsubscribed",):
                connection.subscribed = connection.ready = False
                connection.chunks.clear()
            case _ if connection is not self._source or self.failure:
                pass
            case ("command", command):
                self._machine.apply_command(command)
                self._last_header = command[: HEADER.size]
            case ("chunk", chunk):
                connection.chunks.append(chunk)
            case ("restore", header):
                self._machine.restore(b"".join(connection.chunks))
                connection.chunks.clear()
                self._last_header = header
            case ("ready",):
                self._ready = connection.ready = True
            case ("denied", number, text):
                self._pending.fail_batch(number, FAIL_REASON.REQUEST_DENIED, SyncObjException(text))

    def _is_usable(self, connection: _FeedConnection, silence_s: float) -> bool:
        is_active = time.monotonic() - connection.received_s < silence_s
        return is_active and connection.status.leader is not None

    def _consider_source(self, candidate: _FeedConnection) -> None:
        """Follow a member that has a leader if the current source is silent or outdated."""
        source = self._source
        if candidate.subscribed or candidate.status.leader is None:
            return
        if source is not None:
            is_current = source.status.term >= candidate.status.term
            if is_current and self._is_usable(source, self._conf.raftMaxTimeout):
                return
            if candidate.status.term < source.status.term:
                return
            source.channel.send(("unsubscribe",))
        self._source = candidate
        candidate.subscribed = True
        candidate.channel.send(("subscribe", self._last_header))
