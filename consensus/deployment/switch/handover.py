"""Moves the leader's state to a member that cannot apply the log.

A member that restarts with a new label is *blocked*: it may not apply the old program's commands.
After the log entry Begin has paused commands, the leader saves its state and, as the *source*,
sends it to these *receivers*. That is the *handover*. The same transfer serves two other cases:

| the member | takes the leader's snapshot, and |
|---|---|
| has the group's label, and is blocked or lacks a migration | loads it |
| is a blocked voter, and Begin names its label | checks compatibility, and loads it |
| is blocked, with another label and a long log | stores it unread, and compacts the log |

The engine stores each snapshot before the member reads it. A member with another label writes no
state itself, so the old program finds the leader's bytes after an Abort (invariant 3).

``docs/project/DEPLOYMENT_PROTOCOL.md`` has the numbered invariants.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Final, NamedTuple

from consensus.deployment.switch import rules
from consensus.deployment.switch.entries import peek_section
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.reports import SwitchReports
from consensus.deployment.switch.rules import SwitchState, Trial
from consensus.errors import ConsensusError, StorageError
from consensus.machines.outcomes.large import thread_steps
from consensus.machines.storage import ReplaceState
from consensus.node.parts import NodeParts
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.logs import get_logger
from consensus.services.checks.divergence.guard import DivergenceGuard
from consensus.services.reports.exchange import Exchange
from consensus.services.service import Service, ServiceState
from consensus.statemachine import Steps

log = get_logger("consensus.member.switch.handover")

STALL_S: Final = 120.0
"""The leader stops waiting for a receiver that makes no progress for this long."""

FRESH_TIMEOUTS: Final = 2
"""Election timeouts for which a leader with ``needs_log`` trusts a receiver's reported label.

A receiver may just have restarted with another program, and must not get a snapshot that is missing
data then.
"""

_TAKE_STATE: Final = "take the state of the leader"

ReadSnapshot = Callable[[Iterable[bytes], Mapping[str, ServiceState]], Steps[ReplaceState]]
"""Reads a snapshot, apart from the given sections, which are loaded already."""


class _Advance(NamedTuple):
    """How far one receiver has got in a handover.

    Args:
        begin_index: the index of the Begin that the handover follows.
        handover_bytes: the most bytes that the receiver has reported as received and read.
        seen_s: when this member first saw that number.
    """

    begin_index: int
    handover_bytes: int
    seen_s: float


class Handover(Service):
    """One member's part as a source and as a receiver.

    Args:
        needs_log: returns whether a snapshot would lose data, or keep a state that may be wrong.
        check: ``check_received`` for the member's machines.
    """

    def __init__(
        self,
        parts: NodeParts,
        gate: ProgramGate,
        reports: SwitchReports,
        exchange: Exchange,
        tasks: TaskSupervisor,
        *,
        needs_log: Callable[[], bool],
        check: Callable[..., tuple[str, Mapping[str, ServiceState]]],
        divergence: DivergenceGuard,
    ) -> None:
        self._divergence = divergence
        self._parts = parts
        self._engine = parts.engine
        self._transfers = parts.engine.transfer_control
        self._check = check
        self._gate = gate
        self._reports = reports
        self._exchange = exchange
        self._tasks = tasks
        self._needs_log = needs_log
        self._has_started = False
        """False while the member loads its own snapshot at startup, which may have any label."""
        self._requested: SwitchState | None = None
        """The last Begin whose state this member has requested."""
        self._received_bytes = 0
        self._read_bytes = 0
        self._is_compacting = False
        self._advances: dict[str, _Advance] = {}

    def start(self) -> None:
        if self._gate.is_enforced:
            self._has_started = True
            self._exchange.listeners.append(self._report)
            self._transfers.control_sending(
                self._may_send, lambda: self._gate.state.value.is_open, self._sufficient_index
            )

    # -- as the source -------------------------------------------------------------------------

    def _report(self) -> None:
        """Tell the other members whether this one is fit to be the source.

        A member with the group's label is unfit if a snapshot would lose something that only a
        replay of its log can restore, such as a part of the state that snapshots omit. It is
        also unfit if its state differs from that of other members.
        """
        is_unfit = self._gate.is_current and (self._needs_log() or not self._divergence.is_source)
        self._reports.note_source(needs_log=is_unfit)

    def _may_send(self, receiver: str) -> bool:
        if not self._divergence.may_send(receiver):
            return False
        self._report()
        own = self._reports.own
        # A member that needs a snapshot has often just restarted, perhaps with another program.
        age_max_s = FRESH_TIMEOUTS * self._engine.election_timeout_s if own.needs_log else math.inf
        return rules.may_send(own, self._exchange.table.told_label(receiver, age_max_s))

    def _sufficient_index(self, receiver: str) -> int | None:
        """Return Begin's index if ``receiver`` can be sent the snapshot saved there, or else None.

        In a switch from v1 to v2, it can if it runs v2, and this member has saved a complete state
        at Begin. Commands have been paused since, so there is no need for a newer snapshot.
        """
        own = self._reports.own
        label = self._exchange.table.told_label(receiver, math.inf)
        is_receiver = label is not None and label == own.state.next_label
        return own.state.step_index if is_receiver and own.is_source(own.state) else None

    def keeps_leadership(self) -> bool:
        """Return whether this leader is the source of a handover that has not ended."""
        name = self._engine.node_id
        return bool(rules.awaited_receivers(name, self._reports.answering(), self._active_voters()))

    def needed_sources(self) -> list[str]:
        """Return the voters that should lead instead, because this leader cannot be the source."""
        name = self._engine.node_id
        return rules.needed_sources(name, self._reports.answering(), self._active_voters())

    def _active_voters(self) -> set[str]:
        return set(self._reports.voters()).difference(self.stalled_receivers())

    def stalled_receivers(self) -> list[str]:
        """Return the voters that still need the state of Begin, and have stopped making progress.

        That includes a receiver that is down. After a restart, it must get further than before, so
        that repeated crashes cannot delay an Abort forever.
        """
        members = self._reports.members()
        state = rules.latest_state(members)
        now_s = time.monotonic()
        stalled = []
        for name in sorted(members.keys() & self._reports.voters()):
            progress = members[name]
            if progress.label != state.next_label or progress.has_reached(state):
                continue
            seen = _Advance(state.step_index, progress.handover_bytes, now_s)
            last = self._advances.setdefault(name, seen)
            if seen.begin_index > last.begin_index or seen.handover_bytes > last.handover_bytes:
                self._advances[name] = seen
            elif now_s > last.seen_s + STALL_S:
                stalled.append(name)
        return stalled

    # -- as a receiver -------------------------------------------------------------------------

    def follow(self, *, lacks_migration: bool) -> None:
        """Request the leader's state if this member needs it, and otherwise cancel the request."""
        members = self._reports.members()
        state = rules.latest_state(members)
        name = self._engine.node_id
        leader = self._engine.status().leader or ""
        voters = self._reports.voters()
        is_receiver = rules.takes_handover(name, leader, members, voters)
        if is_receiver:
            self._note_bytes(state)
        is_long = self._is_compacting or self._transfers.has_long_log()
        if is_receiver or lacks_migration or rules.takes_state(members[name], members, voters):
            self._tasks.run_once(_TAKE_STATE, partial(self._take_state, state.step_index))
        elif is_long and rules.may_store_unopened(name, leader, members):
            self._tasks.run_once(_TAKE_STATE, self._compact)
        elif not self._parts.applier.is_restoring:  # otherwise the request ends with the restore
            self._tasks.cancel(_TAKE_STATE)

    def awaits_source(self) -> bool:
        """Return whether this receiver is waiting only for the leader to save its state."""
        members = self._reports.members()
        own = self._reports.own
        leader = members.get(self._engine.status().leader or "", own)
        return own.is_blocked and leader.state.next_label == own.label and leader.must_save

    def _note_bytes(self, begun: SwitchState) -> None:
        if begun != self._requested:
            self._requested = begun
            self._received_bytes = self._read_bytes = 0
        self._received_bytes = max(self._received_bytes, self._transfers.received_bytes())
        self._reports.note_handover(self._received_bytes + self._read_bytes)

    async def _take_state(self, index: int) -> None:
        with contextlib.suppress(ConsensusError):
            await self._engine.request_state(index)

    async def _compact(self) -> None:
        self._is_compacting = True
        try:
            with contextlib.suppress(ConsensusError):
                await self._transfers.compact_with_leaders_state()
        finally:
            self._is_compacting = False

    def read_steps(
        self, chunks: Iterable[bytes], index: int, read: ReadSnapshot
    ) -> Steps[ReplaceState]:
        """Read the snapshot at ``index``, and return the function that installs the result.

        A running member does not decode another program's snapshot, unless it requested it for a
        handover. Its program might be unable to read it, which must not halt the member. The
        returned function then blocks the member instead.
        """
        gate = self._gate
        if not self._has_started:
            return (yield from read(chunks, {}))
        state, chunks = peek_section(chunks)
        has_never_switched = state == SwitchState() and not gate.is_blocked
        if state.label in (gate.label, gate.default_label or None) or has_never_switched:
            return (yield from read(chunks, {}))
        if state != self._requested:
            return partial(gate.skip_snapshot, state)
        try:
            return (yield from self._read_checked(chunks, index, read, state))
        except StorageError, OSError:  # of this member's disk
            raise
        except Exception as error:  # of the program, whose message may quote data
            return partial(self._refuse, state, f"loading it raised {type(error).__name__}")

    def _read_checked(
        self, chunks: Iterable[bytes], index: int, read: ReadSnapshot, begun: SwitchState
    ) -> Steps[ReplaceState]:
        if isinstance(chunks, Iterator):  # an engine whose snapshots can be read only once
            chunks = yield from thread_steps(list, chunks)
        self._read_bytes = 0
        check = partial(self._check, refuses_doubts=begun.is_automatic)
        directory = self._engine.data_directory
        cause, sections = yield from thread_steps(check, self._count(chunks), index, directory)
        if cause:
            return partial(self._refuse, begun, cause)
        log.info("loading the state of the former program", label=begun.label, index=index)
        return (yield from read(self._count(chunks), sections))

    def _count(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        for chunk in chunks:
            self._read_bytes += len(chunk)
            yield chunk

    def _refuse(self, begun: SwitchState, cause: str) -> None:
        cause = f"this program cannot use the group's state: {cause}"
        log.error("the handover has failed", cause=cause)
        self._gate.trials.note(begun, Trial.FAILED, cause)
        self._gate.skip_snapshot(begun)
