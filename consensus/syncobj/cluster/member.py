"""A voting member: a ``Node`` with the native engine."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection
from typing import Final

from consensus.errors import (
    ChangeRefused,
    ConsensusError,
    NotLeader,
    OutcomeUnknown,
    ProposalDropped,
    ReadFailed,
)
from consensus.member.node import Node
from consensus.runtime.logs import get_logger
from consensus.runtime.timeouts import CHANGE_TIMEOUT_S, PROPOSE_TIMEOUT_S
from consensus.syncobj.cluster.backend import Request, View
from consensus.syncobj.cluster.compaction import CompactionSchedule
from consensus.syncobj.cluster.directory import MemberDirectory
from consensus.syncobj.cluster.engine import SyncObjEngine
from consensus.syncobj.cluster.feed import ReaderFeed
from consensus.syncobj.cluster.loop import TickLoop
from consensus.syncobj.cluster.survey import LogSurvey
from consensus.syncobj.config import _RAFT_STATE, FAIL_REASON, SyncObjConf
from consensus.syncobj.net.network import Network, Purpose
from consensus.syncobj.state.commands import encode_command
from consensus.syncobj.state.machine import SyncObjMachine
from consensus.types import AddMember, RemoveMember, Role

log = get_logger(__name__)

COMPACTION_CHECK_S: Final = 0.1

_STATES: Final = {
    Role.FOLLOWER: _RAFT_STATE.FOLLOWER,
    Role.PRE_CANDIDATE: _RAFT_STATE.CANDIDATE,
    Role.CANDIDATE: _RAFT_STATE.CANDIDATE,
    Role.LEADER: _RAFT_STATE.LEADER,
}


class SyncObjMember:
    """The ``Backend`` of a node with an address. It locks its data directory at once."""

    def __init__(
        self,
        address: str,
        others: Collection[str],
        conf: SyncObjConf,
        machine: SyncObjMachine,
        network: Network,
        loop: TickLoop,
    ) -> None:
        self._address = address
        self._conf = conf
        self._machine = machine
        self._network = network
        self._loop = loop
        self._directory = directory = MemberDirectory(conf)
        try:
            self._engine = SyncObjEngine(
                address, others, conf, directory, network, machine.methods.newest_version
            )
        except BaseException:
            directory.close()
            raise
        self._node = Node(machine, self._engine)
        self._propose_timeout_s = self._engine.scaled_timeout_s(PROPOSE_TIMEOUT_S)
        self._change_timeout_s = self._engine.scaled_timeout_s(CHANGE_TIMEOUT_S)
        self._compaction = CompactionSchedule(conf, address)
        self._feed = ReaderFeed(self, self._node, machine, conf, loop)
        self._tasks: list[asyncio.Task[None]] = []
        self._ready = False
        self._log_is_long = asyncio.Event()
        machine.on_applied, machine.on_restored = self._on_applied, self._on_restored
        machine.temporary_directory = str(directory.path)

    @property
    def failure(self) -> str:
        return self._node.status().halted if self._node.is_halted() else ""

    async def start(self) -> None:
        await self._node.start()
        survey = LogSurvey(self._engine, self._directory, self._network, self._conf)
        self._network.handlers[Purpose.LOG_STATE] = survey.answer
        self._network.handlers[Purpose.READ_ONLY] = self._feed.serve
        await self._network.serve()
        work = (self._become_ready(survey), self._compact_when_due())
        self._tasks = [self._loop.spawn(each) for each in work]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        try:
            await self._node.stop()
        finally:
            self._directory.close()

    def halt(self, reason: str) -> None:
        self._node.halt(reason)
        running = self._engine.member
        if not running.driver.closed:
            running.leave()

    def view(self) -> View:
        running = self._engine.member
        core = running.driver.core
        others = frozenset(member.id for member in running.peers.members) - {self._address}
        connected = frozenset(filter(running.transport.connected, others))
        joining = self._engine.guard.joining and not core.is_leader
        return View(
            others=others,
            connected=connected,
            readers=self._feed.readers,
            state=_RAFT_STATE.FOLLOWER if joining else _STATES[core.role],
            term=core.term,
            leader=core.leader,
            can_submit=core.is_leader or core.leader in connected,
            ready=self._ready,
            log_calls=self._machine.calls_applied - self._compaction.index,
            progress=tuple(
                (peer, each.match_index, each.next_index) for peer, each in core.progress.items()
            ),
            code_version_max=running.peers.feature_level,
        )

    def submit(self, command: bytes) -> None:
        self._loop.spawn(self._propose(command))

    async def _propose(self, command: bytes) -> None:
        with contextlib.suppress(ConsensusError):  # the node that made the calls sends it again
            await self._node.propose(
                command, self._propose_timeout_s, leader_timeout_s=self._conf.raftMinTimeout
            )

    def compact(self) -> None:
        self._compaction.forced = True

    async def request(self, request: Request, address: str) -> int:
        if request == "transfer":
            return await self._transfer_leadership(address)
        if not self._conf.dynamicMembershipChange:
            return FAIL_REASON.REQUEST_DENIED
        change = AddMember(address, address) if request == "add" else RemoveMember(address)
        try:
            await self._node.change_membership([change], self._change_timeout_s)
        except NotLeader:
            return FAIL_REASON.MISSING_LEADER
        except (ChangeRefused, ProposalDropped) as error:
            log.warning("a change of members was refused", reason=str(error))
            return FAIL_REASON.REQUEST_DENIED
        except ConsensusError:
            return FAIL_REASON.UNKNOWN_OUTCOME
        return FAIL_REASON.SUCCESS

    async def _transfer_leadership(self, target: str) -> int:
        view = self.view()
        if view.state != _RAFT_STATE.LEADER:
            return FAIL_REASON.NOT_LEADER
        candidates = [
            (match_index, peer)
            for peer, match_index, _ in view.progress
            if peer in view.connected and target in ("", peer)
        ]
        if not candidates:
            return FAIL_REASON.REQUEST_DENIED
        try:
            await self._node.transfer_leadership(max(candidates)[1], self._change_timeout_s)
        except ConsensusError as error:
            log.warning("the leadership was not transferred", reason=str(error))
            return FAIL_REASON.REQUEST_DENIED
        return FAIL_REASON.SUCCESS

    async def _become_ready(self, survey: LogSurvey) -> None:
        try:
            await survey.join()
            if self._machine.converted:
                await self._replace_converted_snapshot()
            while not self._ready:
                with contextlib.suppress(ReadFailed):
                    await self._node.read_index(self._conf.connectionTimeout)
                    self._ready = True
        except (ConsensusError, OSError) as error:
            self.halt(str(error))

    async def _replace_converted_snapshot(self) -> None:
        """Write a snapshot that does not depend on the numbers of methods, which may change."""
        while self._node.status().applied_index <= 1:  # a new snapshot needs a new command
            with contextlib.suppress(ProposalDropped, OutcomeUnknown):
                await self._node.propose(encode_command(0, 0, []), self._propose_timeout_s)
        self._engine.compact()
        await self._engine.member.background.wait_compacted()

    def _on_applied(self, command: bytes) -> None:
        self._feed.publish(command)
        if (
            self._machine.calls_applied - self._compaction.index
            >= self._conf.logCompactionMinEntries
        ):
            self._log_is_long.set()

    def _on_restored(self) -> None:
        self._feed.reset()
        self._compaction.index = self._machine.calls_applied

    async def _compact_when_due(self) -> None:
        running, schedule = self._engine.member, self._compaction
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(COMPACTION_CHECK_S):
                    await self._log_is_long.wait()
            self._log_is_long.clear()
            index = self._machine.calls_applied
            if schedule.is_due(index, running.driver.core.configuration.members):
                schedule.forced = False
                began_s = time.monotonic()
                self._engine.compact()
                await running.background.wait_compacted()
                schedule.finished(index, time.monotonic() - began_s)
