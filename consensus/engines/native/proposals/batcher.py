"""Delays a leader's proposals and commit updates, so that several share one message.

Each round of replication costs every member a message, a write, a sync and a reply, whatever it
carries. So proposals that arrive during a round wait for its end, and are then replicated together.
A proposal to an idle leader never waits. A leader that is being replaced appends everything at
once: only it can report the outcome.

A new commit index is sent at once only to followers whose own callers wait for it. The others get
it with the next entries. For the core that looks like a slow network.

While the leader's own sync is in flight, a new entry could not be written anyway, so all members
begin their next sync together. After that sync they wait for the round only ``DELAY_S``, so that
several rounds are in flight on a slow network.

Callers that wait for each result propose again soon after their round. If the next round began at
once, they would miss it, and need two rounds for each command. So a busy leader delays that round
until it has ``AWAITED_SHARE`` of the commands of both rounds: for ``DELAY_S``, and once more if
some have come meanwhile.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import attrs

from consensus.engines.native.proposals.batches import command_count
from consensus.raft.core import Core
from consensus.raft.messages import AnyMessage, AppendEntries, Propose
from consensus.types import NodeId, Proposal

DELAY_S: Final = 0.004
"""Longest delay of a commit update, in seconds. That of a proposal may be extended once."""

DELAYED_COMMANDS_MAX: Final = 256
"""Commands that are delayed together, except during a sync. Larger rounds only take longer."""

DELAYED_BYTES_MAX: Final = 1024 * 1024
"""Bytes of commands that are delayed together."""

BUSY_COMMANDS_MIN: Final = 8
"""Commands in a round and after it, from which the leader waits for more."""

AWAITED_SHARE: Final = 0.75
"""Below 1, so that the delay stays within two rounds if commands arrive at a fixed rate."""


@attrs.define(eq=False)
class ProposalBatcher:
    """Batches the proposals of a leader; on other members proposals pass without delay.

    ``append_or_forward`` handles this node's own proposals.
    """

    _core: Core
    _append_or_forward: Callable[[Sequence[Proposal]], None]
    _delayed: list[Sequence[Proposal] | Propose] = attrs.field(factory=list, init=False)
    _commands: int = attrs.field(default=0, init=False)
    _bytes: int = attrs.field(default=0, init=False)
    _round_commands: int = attrs.field(default=0, init=False)
    """Commands that were appended last."""
    _awaited_commands: float | None = attrs.field(default=None, init=False)
    """After the end of a round, the number of commands with which the next one begins."""
    _extend_above: float = attrs.field(default=math.inf, init=False)
    """Until the delay was extended, the number of commands at the end of the round."""

    @property
    def has_delayed(self) -> bool:
        """Whether proposals wait for anything but this member's disk."""
        return bool(self._delayed) and not self._core.writes

    def add(self, proposals: Sequence[Proposal]) -> None:
        """Take proposals of this node."""
        size = sum(len(proposal.command) for proposal in proposals)
        if self._delays() and self._fits(len(proposals), size):
            self._delayed.append(proposals)
        else:
            self.release()
            self._round_commands = len(proposals)
            self._append_or_forward(proposals)

    def add_forwarded(self, message: Propose) -> None:
        """Take proposals that another member forwarded to this one."""
        commands = message.commands
        count = sum(map(command_count, commands))
        if (
            message.term == self._core.term
            and self._delays()
            and self._fits(count, sum(map(len, commands)))
        ):
            self._delayed.append(message)
        else:
            self.release()
            self._round_commands = count
            self._core.step(message)

    def release_if_due(self) -> None:
        """Append what is delayed if the next round is due, or this leader is being replaced."""
        if not self._delayed:
            return
        if not self._keeps_leading():
            self.release()
        elif self._core.commit_index >= self._core.writing_index:
            if self._awaited_commands is None:
                self._extend_above = self._commands
                both = self._round_commands + self._commands
                self._awaited_commands = both * AWAITED_SHARE if both >= BUSY_COMMANDS_MIN else 0
            if self._commands >= min(self._awaited_commands, DELAYED_COMMANDS_MAX):
                self.release()

    def release_after_delay(self) -> None:
        """Append what is delayed, unless the awaited callers are arriving."""
        if self._awaited_commands is not None and self._commands > self._extend_above:
            self._extend_above = math.inf
        else:
            self.release_unless_syncing()

    def release_unless_syncing(self) -> None:
        if self.has_delayed:
            self.release()

    def release(self) -> None:
        """Append what is delayed, in order; consecutive proposals of this node in one entry."""
        self._round_commands, self._awaited_commands = self._commands, None
        delayed, self._delayed, self._commands, self._bytes = self._delayed, [], 0, 0
        own: list[Proposal] = []
        for item in delayed:
            if not isinstance(item, Propose):
                own += item
                continue
            if own:
                self._append_or_forward(own)
                own = []
            self._core.step(item)
        if own:
            self._append_or_forward(own)

    def _delays(self) -> bool:
        core = self._core
        in_round = core.commit_index < core.writing_index
        return (in_round or bool(self._delayed)) and self._keeps_leading()

    def _keeps_leading(self) -> bool:
        core = self._core
        return core.is_leader and core.transfer_target is None and not core.is_leaving

    def _fits(self, commands: int, size: int) -> bool:
        self._commands += commands
        self._bytes += size
        few = self._commands <= DELAYED_COMMANDS_MAX or bool(self._core.writes)
        return few and self._bytes <= DELAYED_BYTES_MAX


@attrs.define(eq=False)
class CommitNotifier:
    """Decides when a leader's commit updates are sent.

    ``is_due`` tells whether the delayed updates must be sent now.
    """

    _core: Core
    _sent_commit: dict[NodeId, int] = attrs.field(factory=dict, init=False)
    _delayed: dict[NodeId, AppendEntries] = attrs.field(factory=dict, init=False)
    is_due: bool = attrs.field(default=False, init=False)

    @property
    def has_delayed(self) -> bool:
        return bool(self._delayed)

    def delay_updates(self, messages: Sequence[AnyMessage]) -> Iterator[AnyMessage]:
        """Yield the messages to send now, and keep commit updates that can wait."""
        for message in messages:
            if isinstance(message, AppendEntries):
                if message.quiet and not self._is_awaited(message.receiver):
                    self._delayed[message.receiver] = message
                    continue
                self._delayed.pop(message.receiver, None)
                self._sent_commit[message.receiver] = message.leader_commit
            yield message

    def release(self) -> None:
        """Mark the delayed updates as due."""
        self.is_due = bool(self._delayed)

    def take(self) -> Sequence[AnyMessage]:
        """Return the delayed updates, once."""
        self.is_due = False
        delayed, self._delayed = self._delayed, {}
        return tuple(delayed.values())

    def _is_awaited(self, peer: NodeId) -> bool:
        """Whether a follower forwarded a proposal whose commit it was not told yet."""
        progress = self._core.progress.get(peer)
        return progress is not None and progress.forwarded_index > self._sent_commit.get(peer, 0)
