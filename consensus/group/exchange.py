"""Exchanges reports with the leader, and decides which calls all members can apply."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from consensus.engine import Engine
from consensus.errors import ConsensusError, InvalidCommand, ReadFailed
from consensus.group import headers
from consensus.group.members import MemberTable
from consensus.group.programs import missing_part
from consensus.machines.calls import decode_call
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.types import NodeId, Role

TIMEOUT_S: Final = 2.0
RETRY_S: Final = 0.05
UNSETTLED_INTERVAL_S: Final = 0.5
INTERVAL_S: Final = 4.0
"""Longest time between two exchanges; the shorter one applies while programs differ."""
START_S: Final = 3.0
"""For so long after its start, a member waits for the others before it refuses a call."""


def _all_admitted(results: Iterable[bytes | InvalidCommand]) -> bool:
    return all(isinstance(each, bytes) for each in results)


class Exchange:
    """Keeps ``table`` up to date; ``changed`` is called after each update."""

    def __init__(
        self, engine: Engine, router: Router, table: MemberTable, changed: Callable[[], None]
    ) -> None:
        self._engine = engine
        self._router = router
        self._table = table
        self._changed = changed
        self._started_s = time.monotonic()
        self._wanted = asyncio.Event()
        self._next_round = asyncio.Event()
        self.known = asyncio.Event()
        """Set after the first exchange with a leader."""
        self.uniform = False
        """Whether all members can apply every call that this one can."""
        self.outdated: list[NodeId] = []
        """Members that are known to run a release before 0.2.0."""

    def request(self) -> None:
        """Begin an exchange soon."""
        self._wanted.set()

    def answer(self, request: bytes) -> bytes:
        """Return the leader's answer."""
        self._table.receive(request)
        self.update()
        return self._table.message()

    def update(self) -> None:
        """Draw the conclusions from the table and the engine's status."""
        table, status, releases = self._table, self._engine.status(), self._engine.peer_releases()
        members = {member.id for member in status.members}
        self.outdated = sorted(name for name in members if (releases or {}).get(name) == "")
        if table.node_id in members:
            table.keep_only(members.difference(self.outdated))
            # A report may be from before its member went back to an earlier release.
            silent = members - {table.node_id, *(table.others if releases is None else releases)}
            # Founders of a new group that have not started yet count as members of this release.
            is_new = status.role is Role.LEADER and not status.log_index and releases is not None
            table.upgraded |= not self.outdated and (is_new or not silent)
            if len(members) == 1:
                self.known.set()
        program = table.own["program"]
        same = all(report["program"] == program for report in table.others.values())
        self.uniform = table.upgraded and same and self.known.is_set()
        self._changed()

    async def follow_leader(self) -> None:
        """Begin an exchange after each change of the leader or the members."""
        async for _ in self._engine.watch_status():
            self.request()

    async def run(self) -> None:
        """Exchange reports on request and from time to time, until cancelled."""
        while True:
            self._wanted.clear()
            this_round, self._next_round = self._next_round, asyncio.Event()
            try:
                if answered := await self._ask_leader():
                    self.known.set()
                self.update()
            finally:
                this_round.set()
            wait_s = INTERVAL_S if self.uniform else UNSETTLED_INTERVAL_S
            if not answered and self._engine.status().leader is not None:
                wait_s = RETRY_S
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._wanted.wait()

    async def _ask_leader(self) -> bool:
        leader = self._engine.status().leader
        if leader is None:
            return False
        release = (self._engine.peer_releases() or {}).get(leader)
        if leader == self._table.node_id or release == "":
            return True
        # The first request is lost if the connection to the leader is not open yet.
        timeout_s = min(TIMEOUT_S, RETRY_S + (time.monotonic() - self._started_s) / 4)
        try:
            self._table.receive(await self._engine.ask_leader(self._table.message(), timeout_s))
        except ConsensusError as error:
            return isinstance(error, ReadFailed) and release is None  # perhaps an older release
        return True

    async def admit(
        self, commands: Sequence[bytes], timeout_s: float
    ) -> tuple[list[bytes | InvalidCommand], float]:
        """Return the result or error of ``check`` for each command, and the time that is left.

        A command is refused only after a further exchange, because reports may be out of date.
        """
        admitted = [self._try(command) for command in commands]
        is_informed = self.known.is_set() or self._engine.status().leader is None
        if is_informed and _all_admitted(admitted):
            return admitted, timeout_s
        began_s = time.monotonic()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s / 2):
                await self.known.wait()
                is_current = False
                while not (is_current or _all_admitted(map(self._try, commands))):
                    self.request()
                    await self._next_round.wait()
                    is_current = time.monotonic() > self._started_s + START_S
                    await asyncio.sleep(0 if is_current else RETRY_S)
        left_s = max(timeout_s / 2, timeout_s - (time.monotonic() - began_s))
        return [self._try(command) for command in commands], left_s

    def close(self) -> None:
        """Let nobody wait for an exchange any more."""
        self._started_s = -START_S
        self.known.set()
        self._next_round.set()

    def _try(self, command: bytes) -> bytes | InvalidCommand:
        try:
            return self.check(command)
        except InvalidCommand as error:
            return error

    def check(self, command: bytes) -> bytes:
        """Return a prepared command in the form that all members can apply.

        Raises:
            InvalidCommand: there is no such form.
        """
        header, rest = headers.split(command)
        if header and not self._table.upgraded:
            raise InvalidCommand("calls apply exactly once only when all members run Raftyard 0.2")
        name, inner = self._router.route_logged(rest)
        adapter, call = self._router.adapters.get(name), None
        if isinstance(adapter, MethodAdapter):
            with contextlib.suppress(InvalidCommand):
                call = decode_call(inner)
            if call and call.tagged_text:
                call.arguments = call.decode_values(adapter.table.codec)
            if call and call.checked and not self._table.upgraded:
                inner = adapter.encode_for_members(call, tagged=bool(call.tagged_text))
                command = self._router.logged(name, inner)
        for member, report in self._table.others.items():
            program = report["program"]
            if program != self._table.own["program"] and (
                lack := missing_part(program, name, call)
            ):
                raise InvalidCommand(
                    f"the call was not logged, because the program of member {member} {lack}. "
                    "Call it when all members run the same release"
                )
        return command
