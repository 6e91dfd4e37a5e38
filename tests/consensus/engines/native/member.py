"""A driver of the native engine with files in memory and a list of commands as state machine."""

from __future__ import annotations

import json
import random
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from consensus.engine import EngineHost
from consensus.engines.native.config import DriverConfig, Storage
from consensus.engines.native.driver import Driver
from consensus.engines.native.proposals.batches import encode_batch
from consensus.errors import ConsensusError
from consensus.raft.config import CoreConfig
from consensus.raft.configuration import Configuration
from consensus.raft.messages import (
    AnyMessage,
    AppendEntries,
    AppendEntriesResponse,
    EntryKind,
    InstallSnapshot,
    LogEntry,
    PreVoteResponse,
    RequestVoteResponse,
)
from consensus.statemachine import BytesSnapshot, StateSnapshot
from consensus.storage.jobs import RunJob, run_now
from consensus.storage.snapshots import StoredMeta
from consensus.types import Committed, NodeId, Position, Proposal, ProposalId
from tests.consensus.storage.images import MemoryFiles

SEGMENT_BYTES = 64 * 1024
ABC = Configuration.of("abc")


class ListHost(EngineHost):
    """A node whose state machine is the list of applied commands.

    Args:
        durable: where its state on disk stands, and what it holds, for a durable machine.
    """

    def __init__(self, durable: tuple[Position, list[str]] | None = None) -> None:
        self.durable = durable
        self.at, self.commands = durable or (Position(), [])
        self.commands = list(self.commands)
        self.outcomes: dict[int, ConsensusError] = {}
        self.discarded: list[str] = []
        self.halted = ""

    def position(self) -> Position:
        return self.durable[0] if self.durable else Position()

    def discard(self, reason: str) -> None:
        self.discarded.append(reason)
        self.durable, self.at, self.commands = None, Position(), []

    def committed(self, batch: Sequence[Committed]) -> None:
        for item in batch:
            assert item.index == self.at.index + 1, f"{item.index} after {self.at.index}"
            self.commands += [command.decode() for command in item.commands]
            self.at = Position(item.last_index, item.term, item.clocks_ms[-1])

    def dropped(self, proposal: ProposalId, error: ConsensusError) -> None:
        assert proposal.sequence not in self.outcomes, "told twice"
        self.outcomes[proposal.sequence] = error

    def snapshot(self) -> tuple[Position, StateSnapshot]:
        return self.at, BytesSnapshot(json.dumps(self.commands).encode())

    def restore_steps(self, position: Position, chunks: Iterable[bytes]) -> Iterator[None]:
        self.commands = json.loads(b"".join(chunks))
        self.at = position
        yield

    async def answer(self, request: bytes) -> bytes:
        return request

    def halt(self, reason: str) -> None:
        self.halted = reason

    def removed(self, reason: str) -> None:
        self.halted = reason

    def is_halted(self) -> bool:
        return bool(self.halted)


class Member:
    """A driver with its files and the messages that it sent."""

    def __init__(
        self,
        name: NodeId = "b",
        *,
        log_files: MemoryFiles | None = None,
        snapshot_files: MemoryFiles | None = None,
        host: ListHost | None = None,
        bootstrap: Configuration = ABC,
        incarnation: int = 1,
        catch_up_entries: int = 0,
        snapshot_entries: int = 10_000,
        rebuild_reason: str = "",
        log_bytes_max: int = 0,
        run_job: RunJob = run_now,
    ) -> None:
        self.log_files = log_files or MemoryFiles()
        self.snapshot_files = snapshot_files or MemoryFiles()
        self.host = host or ListHost()
        self.sent: list[AnyMessage] = []
        config = DriverConfig(
            core=CoreConfig(node_id=name),
            bootstrap=bootstrap,
            segment_bytes=SEGMENT_BYTES,
            catch_up_entries=catch_up_entries,
            snapshot_entries=snapshot_entries,
            log_bytes_max=log_bytes_max,
        )
        storage = Storage(
            log_files=self.log_files,
            snapshot_files=self.snapshot_files,
            run_log_job=run_job,
            run_snapshot_job=run_job,
            incarnation=incarnation,
            rebuild_reason=rebuild_reason,
        )
        self.driver = Driver(config, storage, self.host, random.Random(0), self.sent.append)
        self.driver.process_events()

    def again(self, image: dict[str, bytes] | None = None, host: ListHost | None = None) -> Member:
        """Restart with the same files, or with this content of the log files."""
        return Member(
            self.driver.core.node_id,
            log_files=MemoryFiles(self.log_files.image() if image is None else image),
            snapshot_files=MemoryFiles(self.snapshot_files.image()),
            host=host,
        )

    def install(self, message: InstallSnapshot, stored: StoredMeta) -> None:
        """Install a snapshot whose data are stored, and restore the state machine."""
        self.driver.receive_snapshot(message, stored)
        self.driver.process_events()
        while self.driver.restore_slice():
            pass

    def receive(self, message: AnyMessage) -> list[AnyMessage]:
        """Handle a message, and return the messages that were sent."""
        self.sent.clear()
        self.driver.receive(message)
        self.driver.process_events()
        return list(self.sent)

    def append(
        self,
        prev: tuple[int, int],
        *entries: LogEntry,
        term: int,
        commit: int = 0,
        sender: NodeId = "a",
    ) -> list[AnyMessage]:
        """Receive entries from a leader."""
        return self.receive(
            AppendEntries(
                sender=sender,
                receiver=self.driver.core.node_id,
                term=term,
                prev_log_index=prev[0],
                prev_log_term=prev[1],
                entries=entries,
                leader_commit=commit,
            )
        )


def proposal(sequence: int, text: str = "") -> Proposal:
    """A proposal of member 1."""
    return Proposal(ProposalId(1, 1, sequence), 1_000 + sequence, (text or f"c{sequence}").encode())


def command(index: int, term: int, text: str = "") -> LogEntry:
    """A log entry with one command."""
    data = encode_batch([proposal(index, text or f"{index}@{term}")])
    return LogEntry(index, term, EntryKind.COMMAND, data)


def noop(index: int, term: int) -> LogEntry:
    """The first entry of a new leader."""
    return LogEntry(index, term, EntryKind.NOOP, b"")


def leader(**settings: Any) -> Member:
    """Member "b" leads "a" and "c" in term 1."""
    member = Member("b", **settings)
    core = member.driver.core
    core.now_ticks = 100
    core.campaign()
    member.driver.process_events()
    member.receive(PreVoteResponse(sender="a", receiver="b", term=1, granted=True))
    member.receive(RequestVoteResponse(sender="a", receiver="b", term=1, granted=True))
    assert core.is_leader
    acknowledge(member)
    return member


def acknowledge(member: Member, peer: str = "a") -> None:
    """Let a follower acknowledge all entries of the leader."""
    core = member.driver.core
    member.receive(
        AppendEntriesResponse(
            sender=peer,
            receiver="b",
            term=core.term,
            success=True,
            match_index=core.log.last_index,
        )
    )


def propose(member: Member, *sequences: int) -> None:
    """Propose numbered commands in one turn."""
    member.driver.submit([proposal(sequence) for sequence in sequences])
    member.driver.process_events()
