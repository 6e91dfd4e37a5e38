"""Appends this node's proposals to the log, or forwards them to the leader, and tracks the outcome.

Each proposal has one outcome:

* applied: the node finds its id in a committed batch;
* dropped for certain: another entry took its log index, the leader refused it, or an entry of a
  later term was applied first;
* unknown: the leader did not answer in time, or a snapshot replaced that part of the log.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import attrs

from consensus.engine import EngineHost
from consensus.engines.native.proposals.batches import encode_batch, split
from consensus.errors import (
    CommandTooLarge,
    ConsensusError,
    NotLeader,
    OutcomeUnknown,
    ProposalDropped,
    QueueFull,
)
from consensus.raft.core import Core
from consensus.types import Committed, Proposal

FORWARDS_PENDING_MAX: Final = 10_000
"""Forwarded messages without an outcome. Beyond this the oldest is reported as unknown."""

FORWARD_TIMEOUTS_MAX: Final = 4
"""Election timeouts after which a forwarded message is reported as unknown: it may have been lost
while its leader continues to lead."""

Batch = Sequence[Proposal]
"""The proposals of one log entry."""


@attrs.define(slots=True)
class _ProposalMessage:
    """Entries that are appended or forwarded together, by the sequence of their last proposal.

    ``term`` and ``tick`` tell when it was forwarded.
    """

    batches: dict[int, Batch] = attrs.field(factory=dict)
    data: list[bytes] = attrs.field(factory=list)
    size: int = 0
    term: int = 0
    tick: int = 0


@attrs.define(eq=False)
class PendingProposals:
    """This node's proposals that have no outcome yet.

    ``request_ids`` number the forwarded messages; none is used twice, also across restarts.
    """

    _core: Core
    _host: EngineHost
    _request_ids: Iterator[int]
    _appended: list[tuple[int, int, Batch]] = attrs.field(factory=list, init=False)
    """Log index, term and proposals of the entries that this node appended as the leader."""
    _forwarded: dict[int, _ProposalMessage] = attrs.field(factory=dict, init=False)
    _forwarded_bytes: int = attrs.field(default=0, init=False)
    _request_of: dict[int, int] = attrs.field(factory=dict, init=False)
    _proposer: tuple[int, int] = attrs.field(default=(0, 0), init=False)
    _queue: deque[_ProposalMessage] = attrs.field(factory=deque, init=False)
    _queue_bytes: int = attrs.field(default=0, init=False)

    def append_or_forward(self, proposals: Batch) -> None:
        """Append proposals or forward them to the leader; queue them if too much is in flight."""
        for message in self._encode_or_drop(proposals):
            if not self._queue and self._may_send(message.size):
                self._append_or_forward_now(message)
            elif self._queue_bytes + message.size > self._core.config.uncommitted_bytes_max:
                self._drop(message, QueueFull(f"{self._queue_bytes} bytes of commands are waiting"))
            else:
                self._queue.append(message)
                self._queue_bytes += message.size

    @property
    def can_send_queued(self) -> bool:
        """Whether ``Driver.process_events`` must be called again to send more bytes."""
        return bool(self._queue) and self._may_send(self._queue[0].size)

    def send_queued(self) -> None:
        """Append or forward queued proposals, up to the limit of bytes in flight."""
        while self.can_send_queued:
            message = self._queue.popleft()
            self._queue_bytes -= message.size
            self._append_or_forward_now(message)

    def tick(self) -> None:
        """Report forwarded proposals that timed out as unknown."""
        core = self._core
        timeout_ticks = FORWARD_TIMEOUTS_MAX * core.config.election_timeout_ticks
        while self._forwarded:
            request, oldest = next(iter(self._forwarded.items()))
            if oldest.tick > core.now_ticks - timeout_ticks:
                return
            self._fail_forwarded(request)

    def extend_timeouts(self) -> None:
        """Restart the timeouts of all forwarded proposals."""
        for message in self._forwarded.values():
            message.tick = self._core.now_ticks

    def resolve_forwarded(self, batch: Iterable[Committed]) -> None:
        """Forget forwarded proposals that the node is about to apply."""
        if not self._request_of:
            return
        proposer = self._proposer
        for committed in batch:
            if (committed.member, committed.incarnation) != proposer:
                continue
            last = committed.sequences[-1]
            request = self._request_of.pop(last, None)
            if request is not None:
                message = self._forwarded[request]
                del message.batches[last]
                if not message.batches:
                    del self._forwarded[request]
                    self._forwarded_bytes -= message.size

    def resolve_applied(self, applied_index: int, term: int) -> None:
        """Report what cannot be committed any more, because an entry of ``term`` was applied.

        Entries that leaders of earlier terms committed come before that entry. What they appended
        otherwise is lost, and later leaders refuse proposals that were sent to them.
        """
        if self._appended:
            self._resolve_appended(applied_index)
        while self._forwarded:
            request, oldest = next(iter(self._forwarded.items()))
            if oldest.term >= term:
                return
            self._end_forwarded(
                request, ProposalDropped("the leader changed before the proposal was committed")
            )

    def reject(self, request: int) -> None:
        """Report a forwarded message that the leader refused."""
        self._end_forwarded(request, NotLeader(self._core.leader))

    def drop_if_removed(self) -> None:
        """Report all forwarded proposals as dropped if this member has applied its own removal.

        What leaders took of them comes before the removal in the log, and they refuse the rest. The
        refusals may not reach this member.
        """
        core = self._core
        if not core.log.configuration_at(core.applied_index).was_removed(core.node_id):
            return
        removed = ProposalDropped("this member was removed from the group")
        self._drop_queue(removed)
        for request in list(self._forwarded):
            self._end_forwarded(request, removed)

    def fail_unknown(self) -> None:
        """Report all proposals that a received snapshot may contain as unknown."""
        self._drop_queue(ProposalDropped("this member needed a snapshot first"))
        appended, self._appended = self._appended, []
        replaced = OutcomeUnknown("a snapshot replaced the log")
        for _, _, batch in appended:
            self._drop_batch(batch, replaced)
        for request in list(self._forwarded):
            self._end_forwarded(request, replaced)

    def _encode_or_drop(self, proposals: Batch) -> Iterator[_ProposalMessage]:
        """Encode proposals as log entries, grouped by the maximum length of a message."""
        config = self._core.config
        message = _ProposalMessage()
        for batch in split(proposals):
            data = encode_batch(batch)
            if len(data) > config.entry_bytes_max:
                size = len(batch[0].command)
                text = f"a command of {size} bytes was not logged: no entry can hold it"
                self._drop_batch(batch, CommandTooLarge(text))
                continue
            if message.batches and message.size + len(data) > config.message_bytes_max:
                yield message
                message = _ProposalMessage()
            message.batches[batch[-1].id.sequence] = batch
            message.data.append(data)
            message.size += len(data)
        if message.batches:
            yield message

    def _may_send(self, size: int) -> bool:
        """Whether ``size`` more bytes are within the limit of bytes in flight."""
        core = self._core
        in_flight = core.uncommitted_bytes if core.is_leader else self._forwarded_bytes
        return not in_flight or in_flight + size <= core.config.inflight_bytes_max

    def _append_or_forward_now(self, message: _ProposalMessage) -> None:
        core = self._core
        if core.is_leader:
            try:
                first = core.propose(message.data)
            except ProposalDropped as error:
                self._drop(message, error)
                return
            for log_index, batch in enumerate(message.batches.values(), first):
                self._appended.append((log_index, core.term, batch))
            return
        request = next(self._request_ids)
        if not core.forward(request, message.data):
            self._drop(message, NotLeader(None, "no leader is known"))
            return
        message.data, message.term, message.tick = [], core.term, core.now_ticks
        self._forwarded[request] = message
        self._forwarded_bytes += message.size
        for last, batch in message.batches.items():
            self._request_of[last] = request
            self._proposer = batch[0].id[:2]
        if len(self._forwarded) > FORWARDS_PENDING_MAX:
            self._fail_forwarded(next(iter(self._forwarded)))

    def _resolve_appended(self, applied_index: int) -> None:
        """Report entries whose log index was taken by another leader's entry."""
        waiting = []
        for entry in self._appended:
            log_index, term, batch = entry
            if log_index > applied_index:
                waiting.append(entry)
            elif not self._core.log.has(log_index, term):
                self._drop_batch(batch, ProposalDropped("another leader's entry replaced it"))
        self._appended = waiting

    def _fail_forwarded(self, request: int) -> None:
        self._end_forwarded(
            request, OutcomeUnknown("the leader did not answer the forwarded proposal")
        )

    def _end_forwarded(self, request: int, error: ConsensusError) -> None:
        message = self._forwarded.pop(request, None)
        if message is None:
            return
        self._forwarded_bytes -= message.size
        for last in message.batches:
            del self._request_of[last]
        self._drop(message, error)

    def _drop_queue(self, error: ConsensusError) -> None:
        queue, self._queue, self._queue_bytes = self._queue, deque(), 0
        for message in queue:
            self._drop(message, error)

    def _drop(self, message: _ProposalMessage, error: ConsensusError) -> None:
        for batch in message.batches.values():
            self._drop_batch(batch, error)

    def _drop_batch(self, batch: Batch, error: ConsensusError) -> None:
        for proposal in batch:
            self._host.dropped(proposal.id, error)
