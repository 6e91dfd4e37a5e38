"""Proposes the commands that machines need before they are used, such as schema migrations."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from typing import Final

from consensus.errors import ConsensusError, InvalidCommand
from consensus.group.exchange import Exchange
from consensus.machines.router import Router

RETRY_S: Final = 0.05
REPORTS_S: Final = 1.0
"""For so long after the first exchange, calls wait for the reports of other starting members."""


class Setup:
    """Proposes ``Adapter.setup_commands`` in order, each when all members can apply it."""

    def __init__(self, router: Router, exchange: Exchange, upgraded: Callable[[], bool]) -> None:
        self._router = router
        self._exchange = exchange
        self._upgraded = upgraded
        self._known_at_s: float | None = None
        self._wanted = asyncio.Event()
        self._progress = asyncio.Event()
        self._is_closed = False
        self.pending = False
        """Whether there are such commands. Calls then pass through ``wait``."""

    def update(self) -> None:
        """Ask the machines again, after their state was opened or replaced."""
        adapters = self._router.adapters.values()
        self.pending = not self._is_closed and any(each.setup_commands() for each in adapters)
        self._wanted.set()
        self._progress.set()
        self._progress = asyncio.Event()

    def close(self) -> None:
        self._is_closed = True
        self.update()

    async def run(self, propose: Callable[[bytes], Awaitable[object]]) -> None:
        """Propose the commands, until cancelled. Every member does; repetitions have no effect."""
        await self._exchange.known.wait()
        self._known_at_s = time.monotonic()
        while True:
            self.update()
            self._wanted.clear()
            if not self.pending:
                await self._wanted.wait()
                continue
            if command := self._next_command():
                with contextlib.suppress(ConsensusError):
                    await propose(command)
            if command == self._next_command():
                await asyncio.sleep(RETRY_S)

    async def wait(self, timeout_s: float, error: type[ConsensusError]) -> float:
        """Wait for the commands that can be applied now; return the time that is left.

        Raises:
            error: they were not applied in time.
        """
        began_s = time.monotonic()
        try:
            async with asyncio.timeout(timeout_s):
                while self.pending and (self._awaits_reports() or self._next_command()):
                    await self._progress.wait()
        except TimeoutError:
            raise error(
                f"the migrations were not applied within {timeout_s:g} s: they take longer, or "
                "the group has no majority"
            ) from None
        return max(RETRY_S, timeout_s - round(time.monotonic() - began_s, 2))

    def _awaits_reports(self) -> bool:
        return self._known_at_s is None or time.monotonic() < self._known_at_s + REPORTS_S

    def _next_command(self) -> bytes | None:
        # Members before 0.2.0 do not report which machines they have.
        for name, adapter in self._router.adapters.items() if self._upgraded() else ():
            for command in adapter.setup_commands()[:1]:
                with contextlib.suppress(InvalidCommand):
                    return self._exchange.check(self._router.logged(name, command))
        return None
