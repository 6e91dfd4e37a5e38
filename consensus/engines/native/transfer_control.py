"""The native engine's ``TransferControl``."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable

from consensus.engine import Engine, TransferControl
from consensus.engines.native.member import RunningMember
from consensus.engines.native.proposals.batches import decode_batch
from consensus.raft.changes import answering_peers
from consensus.types import NodeId


class NativeTransferControl(TransferControl):
    """Answers from the driver of the running member.

    Args:
        member: returns the parts of the started engine.
        compact: requests the leader's state, and compacts the log with it.
    """

    def __init__(
        self,
        engine: Engine,
        member: Callable[[], RunningMember],
        compact: Callable[[], Awaitable[None]],
    ) -> None:
        super().__init__(engine)
        self._member = member
        self._compact = compact

    def control_sending(
        self,
        may_send: Callable[[NodeId], bool],
        commands_wait: Callable[[], bool],
        sufficient_index: Callable[[NodeId], int | None],
    ) -> None:
        outgoing = self._member().driver.outgoing
        outgoing.may_send = may_send
        outgoing.commands_wait = commands_wait
        outgoing.sufficient_index = sufficient_index

    def control_learners(self, accepts: Callable[[Iterable[bytes]], bool]) -> None:
        def accepts_batches(batches: Iterable[bytes]) -> bool:
            return accepts(each for data in batches for each in decode_batch(data, 0, 0).commands)

        self._member().driver.core.accepts_from_learner = accepts_batches

    async def wait_log_delivered(self) -> None:
        core = self._member().driver.core
        last_index = core.log.last_index
        await self._member().changes.until(
            lambda: core.applied_index >= min(last_index, core.log.last_index)
        )

    def received_bytes(self) -> int:
        return self._member().driver.incoming.received_bytes

    def answering_members(self) -> set[NodeId]:
        member = self._member()
        core = member.driver.core
        if member.driver.closed or not core.is_leader:
            return set()
        return {self._engine.node_id, *filter(member.transport.connected, answering_peers(core))}

    def has_long_log(self) -> bool:
        return self._member().driver.needs_compaction

    async def compact_with_leaders_state(self) -> None:
        await self._compact()

    def has_lost_entries(self) -> bool:
        return self._member().driver.has_lost_entries
