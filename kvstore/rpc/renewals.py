"""Lets the lease renewals of different streams share a request to the leader."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from typing import Final

from consensus.errors import ConsensusError
from consensus.member.node import Node
from kvstore.pb.command_pb2 import LeaderRequest, LeaderResponse
from kvstore.pb.etcdserverpb_pb2 import LeaseKeepAliveRequest

BATCH_MAX: Final = 4096
TIMEOUT_S: Final = 0.25
"""Short, because a lost request delays all streams. They then ask the leader on their own."""


class SharedRenewals:
    """Sends one request at a time; the renewals that arrive meanwhile share the next one."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._next: list[int] = []
        self._waiting: list[tuple[int, int, asyncio.Future[list[int]]]] = []
        """The start and the end of each caller's IDs in ``_next``."""
        self._task: asyncio.Task[None] | None = None

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        """The running event loop; ``asyncio.get_running_loop`` makes a system call."""
        return asyncio.get_running_loop()

    def try_renew(self, lease_ids: Sequence[int]) -> asyncio.Future[list[int]]:
        """Return a future of the first leases' TTLs in seconds; the other outcomes are unknown."""
        future: asyncio.Future[list[int]] = self._loop.create_future()
        start = len(self._next)
        self._next += lease_ids[: BATCH_MAX - start]
        if len(self._next) == start:
            future.set_result([])
            return future
        self._waiting.append((start, len(self._next), future))
        if self._task is None or self._task.done():
            self._task = self._loop.create_task(self._run())
        return future

    async def _run(self) -> None:
        while self._next:
            ids, waiting, self._next, self._waiting = self._next, self._waiting, [], []
            # With the ID 0 first, the leader waits for no unknown or expired lease.
            request = LeaderRequest(keep_alive=LeaseKeepAliveRequest(), more_keep_alives=ids)
            ttls_s: list[int] = []
            try:
                with suppress(ConsensusError):
                    answer = await self._node.ask_leader(request.SerializeToString(), TIMEOUT_S)
                    ttls_s = [*LeaderResponse.FromString(answer).more_ttls_s]
            finally:
                for start, end, future in waiting:
                    if not future.done():
                        future.set_result(ttls_s[start:end])
