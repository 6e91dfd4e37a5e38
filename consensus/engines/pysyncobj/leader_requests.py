"""Requests to the leader's host: ``Engine.ask_leader`` over the connections between members.

A leader commits a barrier before it answers, to confirm that it still leads.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from typing import Final

import attrs

from consensus.engines.pysyncobj.append_entries import Message
from consensus.engines.pysyncobj.config import PeerNode
from consensus.engines.pysyncobj.raft import Raft
from consensus.engines.pysyncobj.transport import PeerTransport
from consensus.errors import ConsensusError, NotLeader, OutcomeUnknown, ProposalDropped, ReadFailed
from consensus.runtime.concurrency.tasks import cancel_and_wait
from consensus.runtime.logs import get_logger

log = get_logger(__name__)

REQUEST: Final = "raftyard_ask"
RESPONSE: Final = "raftyard_answer"

REQUESTS_MAX: Final = 10_000
"""Maximum number of requests that wait for the leader, and of requests that a leader handles."""


@attrs.define(eq=False)
class LeaderQuestions:
    """Sends requests to the leader, and answers those of other members.

    A leader waits up to ``confirm_timeout_s`` for the barrier that proves its leadership.
    """

    _raft: Raft
    _transport: PeerTransport
    _commit_barrier: Callable[[], Awaitable[int]]
    _confirm_timeout_s: float
    _answer: Callable[[bytes], Awaitable[bytes]]
    _number: int = attrs.field(factory=lambda: secrets.randbits(62), init=False)
    """Starts at random, because the leader may still answer a request from before a restart."""
    _waiting: dict[int, tuple[PeerNode, asyncio.Future[bytes]]] = attrs.field(
        factory=dict, init=False
    )
    _tasks: set[asyncio.Task[None]] = attrs.field(factory=set, init=False)

    async def ask(self, request: bytes, timeout_s: float) -> bytes:
        """Return the leader's answer.

        Raises:
            NotLeader: no leader is known, or the member that was asked does not lead.
            ReadFailed: there was no answer in ``timeout_s`` seconds, or the connection was lost.
        """
        leader = self._raft.leader
        if leader is None:
            raise NotLeader(None)
        try:
            async with asyncio.timeout(timeout_s):
                if self._raft.is_leader:
                    return await self._answer_as_leader(request)
                return await self._ask_peer(leader, request)
        except TimeoutError:
            raise ReadFailed(f"the leader did not answer in {timeout_s:g} s") from None

    async def _ask_peer(self, leader: PeerNode, request: bytes) -> bytes:
        if len(self._waiting) >= REQUESTS_MAX:
            raise ReadFailed(f"{REQUESTS_MAX} requests to the leader are under way")
        self._number += 1
        number = self._number
        future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._waiting[number] = (leader, future)
        try:
            message = {"type": REQUEST, "number": number, "data": request}
            if not self._transport.send(leader, message):
                raise NotLeader(None, f"no link to the leader {leader.name}")
            return await future
        finally:
            del self._waiting[number]
            if future.done() and not future.cancelled():
                future.exception()  # retrieved: this call may have ended before it

    def on_response(self, message: Message) -> None:
        """Process a peer's answer."""
        _, future = self._waiting.get(message["number"], (None, None))
        if future is None or future.done():
            return
        outcome, data = message["outcome"], message["data"]
        if outcome == "answer":
            future.set_result(data)
        elif outcome == "not_leader":
            future.set_exception(NotLeader(None, data.decode()))
        else:
            future.set_exception(ReadFailed(data.decode()))

    def on_disconnected(self, node: PeerNode) -> None:
        """Fail the requests to a peer whose connection was lost."""
        self._fail("the link to the leader was lost", node)

    def on_request(self, node: PeerNode, message: Message) -> None:
        """Answer a peer's request."""
        if len(self._tasks) >= REQUESTS_MAX:
            self._respond(node, message, "read_failed", b"too many requests")
        else:
            task = asyncio.get_running_loop().create_task(self._serve(node, message))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _serve(self, node: PeerNode, message: Message) -> None:
        outcome = "read_failed"
        try:
            data = await self._answer_as_leader(message["data"])
            outcome = "answer"
        except NotLeader as error:
            outcome, data = "not_leader", str(error).encode()
        except ConsensusError as error:
            data = str(error).encode()
        except Exception as error:
            log.error("a peer's request failed", peer=node.name, exc_info=error)
            data = f"{type(error).__name__}: {error}".encode()
        self._respond(node, message, outcome, data)

    def _respond(self, node: PeerNode, request: Message, outcome: str, data: bytes) -> None:
        number = request["number"]
        message = {"type": RESPONSE, "number": number, "outcome": outcome, "data": data}
        self._transport.send(node, message)

    async def _answer_as_leader(self, request: bytes) -> bytes:
        raft = self._raft
        if not raft.is_leader:
            leader = raft.leader
            raise NotLeader(leader.name if leader else None)
        term = raft.term
        try:
            async with asyncio.timeout(self._confirm_timeout_s):
                await self._commit_barrier()
        except TimeoutError:
            raise ReadFailed(
                f"no quorum confirmed the leader in {self._confirm_timeout_s:g} s"
            ) from None
        except OutcomeUnknown as error:
            raise ReadFailed(str(error)) from None
        except ProposalDropped as error:
            raise NotLeader(None, str(error)) from None
        if not raft.is_leader or raft.term != term:
            raise NotLeader(None)
        return await self._answer(request)

    async def close(self) -> None:
        """Cancel all tasks and fail all requests."""
        tasks = list(self._tasks)
        await cancel_and_wait(*tasks)
        self._fail("the engine was stopped")

    def _fail(self, reason: str, node: PeerNode | None = None) -> None:
        """Fail the requests to ``node``; without it, all requests."""
        for leader, future in self._waiting.values():
            if (node is None or leader == node) and not future.done():
                future.set_exception(ReadFailed(reason))
