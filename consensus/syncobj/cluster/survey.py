"""Asks the other members for the state of their logs, and answers them; see ``JoinGuard``."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection
from typing import Final

import attrs

from consensus.engines.joining import LogState
from consensus.raft.messages import RequestVote
from consensus.runtime.logs import get_logger
from consensus.syncobj.cluster.directory import MemberDirectory
from consensus.syncobj.cluster.engine import SyncObjEngine
from consensus.syncobj.config import SyncObjConf
from consensus.syncobj.net.channel import MessageChannel
from consensus.syncobj.net.network import Network, Purpose
from consensus.transport.dialling import LogThrottle

log = get_logger(__name__)

RETRY_S: Final = 0.2


@attrs.define(eq=False)
class LogSurvey:
    """The questions and answers of one member."""

    _engine: SyncObjEngine
    _directory: MemberDirectory
    _network: Network
    _conf: SyncObjConf

    async def answer(self, channel: MessageChannel) -> None:
        """Answer the question on a connection."""
        asker, directory_id = await channel.receive()
        running = self._engine.member
        core = running.driver.core
        state = LogState(
            term=core.term,
            end=(core.log.last_term, core.log.last_index),
            joining=self._engine.guard.joining or core.repairing,
            lists_asker=core.configuration.is_voter(asker),
            knew_other_data=running.peers.directory_id(asker) not in ("", directory_id),
        )
        channel.send(tuple(state))

    async def join(self) -> None:
        """Return when this member may vote and campaign without limits."""
        guard, core = self._engine.guard, self._engine.member.driver.core
        while guard.joining:
            answers = await self._ask_all(set(core.configuration.all_voters) - {core.node_id})
            if answers and not guard.informed:
                self._vote_for_itself(max(answer.term for answer in answers))
            if not self._has_caught_up():  # under load, the newest answers are always ahead
                guard.record(answers)
            if self._has_caught_up():
                self._engine.member.store(self._directory.set_joined)  # after that vote
                guard.joining = False
            else:
                await asyncio.sleep(RETRY_S)

    def _vote_for_itself(self, term: int) -> None:
        """Enter a term and use up its vote, on disk: the lost data may have held one."""
        driver, own = self._engine.member.driver, self._engine.node_id
        entries = driver.core.log
        if term and not driver.closed:
            driver.receive(
                RequestVote(own, own, term, entries.last_index, entries.last_term, transfer=True)
            )
            driver.process_events()

    def _has_caught_up(self) -> bool:
        entries = self._engine.member.driver.core.log
        index = entries.persisted_index
        return self._engine.guard.has_caught_up((entries.term_at(index) or 0, index))

    async def _ask_all(self, others: Collection[str]) -> list[LogState]:
        """Wait for sufficient answers, and one election timeout for each further one."""
        answers: list[LogState] = []
        warnings = LogThrottle()
        asking = {asyncio.create_task(self._ask(address, answers)) for address in others}
        try:
            while asking:
                done, asking = await asyncio.wait(
                    asking, timeout=self._conf.raftMinTimeout, return_when=asyncio.FIRST_COMPLETED
                )
                if done:
                    continue
                if self._has_caught_up() or self._engine.guard.is_sufficient(answers, len(others)):
                    break
                if any(answer.knew_other_data for answer in answers) and warnings.is_due(None):
                    log.warning("this member has lost its data, and waits until all members run")
        finally:
            for task in asking:
                task.cancel()
        return answers

    async def _ask(self, address: str, answers: list[LogState]) -> None:
        own = self._engine.node_id
        question = (own, self._engine.member.peers.directory_id(own))
        while True:
            with contextlib.suppress(OSError):
                async with asyncio.timeout(self._network.handshake_timeout_s):
                    answer = await self._network.request(address, Purpose.LOG_STATE, question)
                answers.append(LogState(*answer))
                return
            await asyncio.sleep(RETRY_S)
