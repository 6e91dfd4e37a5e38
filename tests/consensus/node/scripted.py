"""An engine that a test controls."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence

from consensus import (
    Capabilities,
    Committed,
    ConsensusError,
    Engine,
    EngineHost,
    EngineStatus,
    Fault,
    NotLeader,
    Proposal,
    Role,
)
from tests.waiting import wait_until


class ScriptedEngine(Engine):
    """Commits what the test tells it to, when the test tells it to."""

    def __init__(self) -> None:
        self.batches: list[list[Proposal]] = []
        self.reads: list[asyncio.Future[int]] = []
        self.host: EngineHost
        self.index = 0
        self.feature_level = 0
        self.read_timeout_s = 0.0
        self.leader: str | None = "one"
        self.term = 1
        self.asked: list[bytes] = []
        self.changed = asyncio.Event()

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(survives=Fault.NONE)

    @property
    def node_id(self) -> str:
        return "one"

    async def start(self, host: EngineHost) -> None:
        self.host = host

    async def stop(self) -> None:
        pass

    def propose(self, proposals: Sequence[Proposal]) -> None:
        self.batches.append(list(proposals))

    def commit(self, *proposals: Proposal, term: int = 1) -> None:
        batch = []
        for proposal in proposals:
            self.index += 1
            batch.append(Committed.of(term, self.index, [proposal]))
        self.host.committed(batch)

    async def read_index(self, timeout_s: float) -> int:
        self.read_timeout_s = timeout_s
        self.reads.append(asyncio.get_running_loop().create_future())
        return await self.reads[-1]

    async def ask_leader(self, request: bytes, timeout_s: float) -> bytes:
        self.asked.append(request)
        if self.leader is None:
            raise NotLeader(None)
        return await self.host.answer(request)

    def lead(self, leader: str | None) -> None:
        """The group has another leader now, or none."""
        self.leader = leader
        self.term += leader is not None
        self.changed.set()
        self.changed = asyncio.Event()

    def refuse(self, error: ConsensusError) -> None:
        """The last batch ends with this."""
        for proposal in self.batches[-1]:
            self.host.dropped(proposal.id, error)

    def status(self) -> EngineStatus:
        role = Role.LEADER if self.leader == "one" else Role.FOLLOWER
        at, known = self.index, self.leader is not None
        return EngineStatus(
            "one", role, self.term, self.leader, at, at, (), known, self.feature_level
        )

    async def watch_status(self) -> AsyncIterator[EngineStatus]:
        while True:
            changed = self.changed
            yield self.status()
            await changed.wait()


async def proposals_of(engine: ScriptedEngine, count: int) -> list[Proposal]:
    await wait_until(lambda: sum(map(len, engine.batches)) == count)
    return [proposal for batch in engine.batches for proposal in batch]
