"""Serves read-only nodes. They are not in Raft's configuration, so they never affect a majority.

A read-only node sends::

    ("subscribe", header)      the header of the last command that it has applied
    ("unsubscribe",)
    ("submit", command)
    ("request", number, request, address)

A member sends::

    ("status", fields)         regularly; see ``MemberStatus``
    ("chunk", data)            a part of a snapshot
    ("restore", header)        the snapshot is complete, and ends with this command
    ("command", command)       each applied command, after "subscribe"
    ("ready",)                 the node has everything that was committed before it subscribed
    ("unsubscribed",)          no further chunks or commands follow
    ("denied", number, text)   a submitted batch was refused
    ("answer", number, fail_reason)
"""

from __future__ import annotations

import asyncio
import itertools
import pickle
import secrets
from collections import deque
from typing import Final, NamedTuple

from consensus.errors import Halted, ReadFailed, Stopped
from consensus.member.node import Node
from consensus.runtime.logs import get_logger
from consensus.syncobj.cluster.backend import Backend, Request
from consensus.syncobj.cluster.loop import TickLoop
from consensus.syncobj.config import SyncObjConf
from consensus.syncobj.net.channel import MESSAGE_BYTES_MAX, MessageChannel
from consensus.syncobj.state.commands import HEADER, SET_VERSION, decode_command
from consensus.syncobj.state.machine import SyncObjMachine

log = get_logger(__name__)

RECENT_BYTES_MAX: Final = 1024 * 1024
"""Commands that are kept, so that a node can change to this member without a snapshot."""


class MemberStatus(NamedTuple):
    """What a member tells read-only nodes; ``leader`` is None unless it can reach one."""

    address: str
    others: frozenset[str]
    term: int
    leader: str | None
    code_version_max: int | None


class ReaderFeed:
    """The read-only nodes that are connected to one member; ``readers`` are their ids."""

    def __init__(
        self,
        member: Backend,
        node: Node,
        machine: SyncObjMachine,
        conf: SyncObjConf,
        loop: TickLoop,
    ) -> None:
        self.readers: frozenset[str] = frozenset()
        self._member = member
        self._node = node
        self._machine = machine
        self._conf = conf
        self._loop = loop
        self._ids = itertools.count()
        self._subscribers: set[MessageChannel] = set()
        self._receiving_snapshot: set[MessageChannel] = set()
        self._recent: deque[bytes] = deque()
        self._recent_bytes = 0

    async def serve(self, channel: MessageChannel) -> None:
        """Serve one node until its connection ends."""
        reader = str(next(self._ids))
        self.readers |= {reader}
        tasks = [self._loop.spawn(self._send_status(channel))]
        try:
            while True:
                match await channel.receive():
                    case ("subscribe", header):
                        tasks.append(self._loop.spawn(self._subscribe(channel, header)))
                    case ("unsubscribe",):
                        tasks.pop().cancel()
                        self._subscribers.discard(channel)
                        channel.send(("unsubscribed",))
                    case ("submit", command):
                        self._submit(channel, command)
                    case ("request", number, request, address):
                        self._loop.spawn(self._answer(channel, number, request, address))
        finally:
            self.readers -= {reader}
            self._subscribers.discard(channel)
            for task in tasks:
                task.cancel()

    def publish(self, command: bytes) -> None:
        """Send an applied command to all subscribers."""
        for channel in self._subscribers:
            channel.send(("command", command))
        self._recent.append(command)
        self._recent_bytes += len(command)
        # The nodes that receive a snapshot need all commands that follow it.
        limit = MESSAGE_BYTES_MAX if self._receiving_snapshot else RECENT_BYTES_MAX
        while self._recent_bytes > limit and len(self._recent) > 1:
            self._recent_bytes -= len(self._recent.popleft())

    def reset(self) -> None:
        """Let all nodes subscribe again: a snapshot has replaced commands that they lack."""
        self._recent.clear()
        self._recent_bytes = 0
        for channel in self._subscribers | self._receiving_snapshot:
            channel.abort()

    async def _send_status(self, channel: MessageChannel) -> None:
        while True:
            view = self._member.view()
            leader = view.leader if view.can_submit else None
            status = MemberStatus(
                self._node.engine.node_id, view.others, view.term, leader, view.code_version_max
            )
            channel.send(("status", tuple(status)))
            await asyncio.sleep(self._conf.appendEntriesPeriod)

    async def _subscribe(self, channel: MessageChannel, header: bytes) -> None:
        try:
            await self._node.read_index(self._conf.connectionTimeout)
            missing = self._commands_after(header)
            if missing is None:
                missing = self._commands_after(await self._send_snapshot(channel))
        except OSError, ReadFailed, Halted, Stopped:
            missing = None
        except Exception:
            log.exception("no snapshot could be made for a read-only node")
            missing = None
        if missing is None:
            channel.abort()
            return
        for command in missing:
            channel.send(("command", command))
        channel.send(("ready",))
        self._subscribers.add(channel)

    def _commands_after(self, header: bytes) -> list[bytes] | None:
        """Return the commands that follow one; None if it is not among the recent ones."""
        for position, command in enumerate(self._recent, 1):
            if command[: HEADER.size] == header:
                return list(itertools.islice(self._recent, position, None))
        return None

    async def _send_snapshot(self, channel: MessageChannel) -> bytes:
        """Send the state, and return the header that marks it among the recent commands."""
        if not self._recent:
            self._recent.append(secrets.token_bytes(HEADER.size))
            self._recent_bytes = HEADER.size
        header = self._recent[-1][: HEADER.size]
        snapshot = self._machine.snapshot()
        self._receiving_snapshot.add(channel)
        try:
            for chunk in snapshot.chunks():
                if chunk:
                    channel.send(("chunk", chunk))
                await channel.drain()
                await asyncio.sleep(0)
        finally:
            self._receiving_snapshot.discard(channel)
            snapshot.release()
        channel.send(("restore", header))
        return header

    def _submit(self, channel: MessageChannel, command: bytes) -> None:
        """Propose a command, unless the node's program is another one than this member's."""
        _, number, calls = decode_command(command)
        methods = self._machine.methods
        for key, arguments in calls:
            if key == SET_VERSION and pickle.loads(arguments) <= methods.newest_version:
                continue
            if key not in methods.by_key:
                channel.send(("denied", number, f"the members' program does not have {key}"))
                return
        self._member.submit(command)

    async def _answer(
        self, channel: MessageChannel, number: int, request: Request, address: str
    ) -> None:
        channel.send(("answer", number, await self._member.request(request, address)))
