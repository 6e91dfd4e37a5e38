"""Exchanges this member's table of reports with the leader's table."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Collection
from typing import Final

from consensus.engine import Engine
from consensus.errors import ConsensusError
from consensus.services.reports.table import REQUEST, Ranks, ReportTable, newer

TIMEOUT_S: Final = 2.0
RETRY_S: Final = 0.05
QUICK_RETRIES: Final = 100
UNSETTLED_INTERVAL_S: Final = 0.5
INTERVAL_S: Final = 4.0
"""Longest time between two exchanges; the shorter one applies while programs differ."""


class Exchange:
    """Keeps ``table`` up to date, and calls the ``listeners`` after each update."""

    def __init__(self, engine: Engine, table: ReportTable) -> None:
        self._engine = engine
        self.table = table
        self.listeners: list[Callable[[], None]] = []
        self.started_s = time.monotonic()
        self._wanted = asyncio.Event()
        self._next_round = asyncio.Event()
        self._was_answered = False
        self._leader_has: Ranks = {}
        self._leader_digests: Collection[str] = ()
        self.known = asyncio.Event()
        """Set after the first exchange with a leader."""
        self.uniform = False
        """Whether all members can apply every call that this member can apply."""

    def request(self) -> None:
        """Begin an exchange soon."""
        self._wanted.set()

    async def refresh(self) -> bool:
        """Begin an exchange soon, wait for its end, and return whether a leader has answered."""
        self.request()
        await self._next_round.wait()
        return self._was_answered

    def update(self) -> None:
        """Draw the conclusions from the table and the engine's status."""
        table, members = self.table, {member.id for member in self._engine.status().members}
        if table.node_id in members:
            table.keep_only(members)
            if len(members) == 1:
                self.known.set()
        others = table.with_own_label().values()
        same = all(report["program"] == table.own["program"] for report in others)
        self.uniform = same and self.known.is_set()
        for listener in self.listeners:
            listener()

    async def follow_leader(self) -> None:
        """Begin an exchange after each change of the leader or the members."""
        async for _ in self._engine.watch_status():
            self.request()

    async def run(self) -> None:
        """Exchange reports on request and from time to time, until cancelled."""
        failures = 0
        while True:
            self._wanted.clear()
            this_round, self._next_round = self._next_round, asyncio.Event()
            try:
                answered = self._was_answered = await self._ask_leader()
                if answered:
                    self.known.set()
                self.update()
            finally:
                this_round.set()
            wait_s = INTERVAL_S if self.uniform else UNSETTLED_INTERVAL_S
            if not answered and self._engine.status().leader is not None:
                # A leader with a plain machine answers only with ``compare=True``.
                failures += 1
                wait_s = RETRY_S if failures < QUICK_RETRIES else INTERVAL_S
            else:
                failures = 0
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._wanted.wait()

    async def _ask_leader(self) -> bool:
        leader = self._engine.status().leader
        if leader is None:
            return False
        if leader == self.table.node_id:
            return True
        # The first request is lost if the connection to the leader is not open yet.
        timeout_s = min(TIMEOUT_S, RETRY_S + (time.monotonic() - self.started_s) / 4)
        timeout_s = self._engine.scaled_timeout_s(timeout_s)
        try:
            if not await self._send(self._leader_has, self._leader_digests, timeout_s):
                await self._send({}, (), timeout_s)
        except ConsensusError:
            return False
        return True

    async def _send(self, known: Ranks, digests: Collection[str], timeout_s: float) -> bool:
        """Return whether the leader has everything that was left out. A new leader may not."""
        message = self.table.message(known, digests)
        answer = await REQUEST.ask(self._engine, message, timeout_s)
        self.table.receive(answer)
        self._leader_has, self._leader_digests = answer["ranks"], answer["digests"]
        return all(name in message["reports"] for name in newer(message["ranks"], self._leader_has))

    def close(self) -> None:
        """Let nobody wait for an exchange any more."""
        self.started_s = -math.inf
        self.known.set()
        self._next_round.set()
