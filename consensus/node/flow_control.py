"""Queues a member's commands before they are logged, and sheds them under overload.

The *window* is the number of its own commands that a member may have in the log without having
applied them; see ``Window``. Further commands *wait* here until they are *sent* to the engine.
Commands are identified by their sequence numbers.

Invariants:

1. A command that is failed or removed here was never sent, so it is definitely not applied.
2. Waiting commands are sent in the order of their arrival. Only those for which ``never_waits`` is
   true overtake them: a renewal that waited behind other work would lose its lock.
3. If the engine drops or loses a command, the commands that wait behind it fail too, and are
   retried. Otherwise they would overtake its retry.
4. To *shed* a command is to skip it because it has little time left. Without that, the first
   command in the queue would always be about to time out, and no caller would get a result. The
   member sheds a command only once another with a similar or longer timeout has missed it, or can
   no longer succeed. So a burst is not shed while it fits into its timeout. Shedding prolongs
   itself, because each interruption would end in another window of unknown outcomes.
5. A command that was shed fails only at its deadline. An earlier error would make its caller retry.
"""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import compress, islice, repeat
from time import monotonic
from typing import Final

from consensus.engine import Engine
from consensus.errors import ConsensusError, NotLeader, ProposalDropped, QueueFull
from consensus.node.batch_ends import BatchEnds
from consensus.node.layer import Layer
from consensus.node.overload import SIMILAR, Overload
from consensus.node.window import APPLY_S, SENT_S, Window
from consensus.runtime.timeouts import PROPOSE_TIMEOUT_S
from consensus.types import Committed, NodeId

WAITING_BYTES_MAX: Final = 256 << 20
POLL_S: Final = 0.05
"""While commands wait, the member checks this often whether it can send them."""
NEW_LEADER_S: Final = 0.25
"""The engine has this much time to report the commands that a change of leader has dropped."""
PROGRESS_S: Final = 2.0
"""A member that has applied none of its own commands for this long is waiting for its group."""
MARGIN_S: Final = 1.0
"""A command is shed if it has less time left than this plus twice the latency of a command. For a
timeout below the default, the margin is smaller in proportion."""
RECENT_SHARE: Final = 0.25
"""No command is shed in this first part of its timeout, so a member works with any timeout."""
LOST_SHARE: Final = 0.9
"""A command can no longer succeed if it has less than this share of the latency left."""
BUSY_SHARE: Final = 0.85
"""While a member sheds commands and another is behind, its machine works for this share of the
time. An on-disk machine would otherwise never be idle, and the other member would stay behind."""
REST_S_MAX: Final = 2.0
"""A member rests at most this long, even if other members keep its machine busy."""

_BEHIND_FAILED: Final = "the command was not applied, because the command before it has failed"


class FlowControl:
    """The queue of one node's commands that are waiting for room in its window.

    Args:
        engine: reports who the leader is.
        window: counts the commands that were sent.
        fail: raises an error in a command's caller.
        wake: makes the node call ``admit`` soon.
    """

    layer: Layer

    def __init__(
        self,
        engine: Engine,
        window: Window,
        fail: Callable[[int, ConsensusError], None],
        wake: Callable[[], None],
    ) -> None:
        self._engine = engine
        self._window = window
        self._fail = fail
        self._wake = wake
        self.overload = Overload()
        self.batch_ends = BatchEnds()
        self.waiting: OrderedDict[int, bytes] = OrderedDict()
        self._arrivals: dict[int, tuple[float, float]] = {}
        """When each waiting command arrived, and its timeout."""
        self.shed: set[int] = set()
        """The commands that were shed, and will fail at their deadlines."""
        self._bytes = 0
        self._dropped: ConsensusError | None = None
        """The error for all waiting commands, once the engine has dropped an earlier command."""
        self._leadership: tuple[int, NodeId | None] | None = None
        self._leadership_s = self._progress_s = self._sent_s = self._rest_until_s = -math.inf
        self._poll: asyncio.TimerHandle | None = None

    def admit(
        self, new: dict[int, bytes], timeouts_s: Mapping[int, float], exempt: Collection[int]
    ) -> dict[int, bytes]:
        """Return the commands to send now. The other ``new`` commands wait, or are rejected.

        Args:
            new: the commands that have arrived since the last call.
            timeouts_s: the timeout of each new command; one that is absent is never shed.
            exempt: the framework's own commands, which never wait.
        """
        window, now_s = self._window, monotonic()
        window.review(now_s)
        self.batch_ends.note_arrivals(new, min(timeouts_s.values(), default=math.inf), now_s)
        if not self.waiting and len(new) < window.room():
            window.expect(len(new), self.layer.kinds.expected_s(new.values()))
            if len(new) < window.room() and window.fitting_bytes(new.values()) == len(new):
                window.note_sending(new, now_s)
                return new
        if not self._has_leader(now_s):
            return new  # the engine drops them, so that their callers can go elsewhere
        renewals = compress(new, map(self.layer.kinds.never_waits, new.values()))
        urgent = {each: new.pop(each) for each in sorted({*renewals, *(new.keys() & exempt)})}
        self._add(new, timeouts_s)
        taken = self._take(now_s)
        while self._bytes > WAITING_BYTES_MAX and len(self.waiting) > 1:
            self.overload.note_rejection()
            text = f"more than {WAITING_BYTES_MAX >> 20} MiB of commands are waiting on this member"
            self._pop([last := next(reversed(self.waiting))])
            self._fail(last, QueueFull(text))
        window.note_sending(urgent | taken, now_s)
        window.overtaking.update(urgent)
        return dict(sorted((taken | urgent).items())) if taken and urgent else taken or urgent

    def check_waiting(self) -> None:
        """Fail the waiting commands if they must not be sent."""
        error, self._dropped = self._dropped or self.layer.kinds.obstacle(), None
        if error is not None:
            self.fail_waiting(error)

    def poll(self, loop: asyncio.AbstractEventLoop) -> None:
        """Wake the node again soon. A pause or a rest can end without a command being applied."""
        if self._poll is None:
            rest_s = self.rest_s()
            self._poll = loop.call_later(min(rest_s or POLL_S, POLL_S), self._end_poll)

    def _end_poll(self) -> None:
        self._poll = None
        if self.waiting:
            self._wake()

    def _has_leader(self, now_s: float) -> bool:
        """Return whether a leader is known. If so, stop counting lost commands against the window.

        A sent command counts as lost if it is still uncommitted after ``SENT_S``. If it was sent
        before the last change of leader, it is lost ``NEW_LEADER_S`` after that change.
        """
        status = self._engine.status()
        if (status.term, status.leader) != self._leadership:
            self._leadership, self._leadership_s = (status.term, status.leader), now_s
        if status.leader is None:
            return False
        is_reported = now_s > self._leadership_s + NEW_LEADER_S
        self._window.forget_sent(max(now_s - SENT_S, self._leadership_s if is_reported else 0))
        return True

    def _take(self, now_s: float) -> dict[int, bytes]:
        """Remove and return the first waiting commands that fit into the window."""
        window = self._window
        if window.room() <= 0 or (self.rest_s() and now_s < self._sent_s + REST_S_MAX):
            return {}
        if timeout_s := max(self.overload.shed_timeout_s(), self._lost_timeout_s(now_s)):
            self._shed_late(window.room(), timeout_s, now_s)
        first = [*islice(self.waiting.values(), window.room())]
        window.expect(len(first), self.layer.kinds.expected_s(first))
        self._sent_s = now_s
        commands = min(max(0, window.room()), window.fitting_bytes(first))
        return self._pop([*islice(self.waiting, commands)])

    def _lost_timeout_s(self, now_s: float) -> float:
        """Return the longest timeout to shed if the first command is too late to succeed, or 0."""
        since_s, timeout_s = self._first_arrival()
        # One slow command can distort a measured latency, so use the lower of the last two.
        needed_s = LOST_SHARE * min(*self._window.latencies_s, _margin_s(timeout_s))
        return SIMILAR * timeout_s if since_s + timeout_s - now_s < needed_s else 0.0

    def _first_arrival(self) -> tuple[float, float]:
        return self._arrivals[next(iter(self.waiting))] if self.waiting else (math.inf, math.inf)

    def _shed_late(self, wanted: int, timeout_s_max: float, now_s: float) -> None:
        """Skip the commands at the front of the queue that have too little time left to succeed.

        Commands with a timeout above ``timeout_s_max`` are kept. The scan ends once it has found
        ``wanted`` commands to keep.
        """
        kinds, latency_s, late = self.layer.kinds, self._window.latencies_s[-1], list[int]()
        for place, (sequence, command) in enumerate(self.waiting.items()):
            if place - len(late) == wanted:
                break
            since_s, timeout_s = self._arrivals[sequence]
            needed_s = _margin_s(timeout_s) + 2 * latency_s
            is_late = now_s > since_s + max(timeout_s - needed_s, RECENT_SHARE * timeout_s)
            if is_late and timeout_s <= timeout_s_max and not kinds.is_never_shed(command):
                late.append(sequence)
        if late:
            self.overload.note_missed(max(self._arrivals[each][1] for each in late))
            self.shed.update(self._pop(late))

    def _add(self, commands: dict[int, bytes], timeouts_s: Mapping[int, float]) -> None:
        """Append commands to the queue, without a Python loop, because bursts can be large.

        Both arguments are keyed by sequence number. A command that is missing from ``timeouts_s``
        has no timeout.
        """
        self.waiting.update(commands)
        arrivals = zip(repeat(monotonic()), map(timeouts_s.get, commands, repeat(math.inf)))
        self._arrivals.update(zip(commands, arrivals, strict=True))
        self._bytes += sum(map(len, commands.values()))

    def _pop(self, sequences: Sequence[int]) -> dict[int, bytes]:
        commands = dict(zip(sequences, map(self.waiting.pop, sequences), strict=True))
        [*map(self._arrivals.pop, sequences)]
        self._bytes -= sum(map(len, commands.values()))
        return commands

    def rest_s(self) -> float:
        """Return how long to hold off sending, so that slower members can catch up."""
        return min(max(0.0, self._rest_until_s - monotonic()), REST_S_MAX)

    def waited_s(self) -> float:
        """Return for how long the first waiting command has waited."""
        return max(0.0, monotonic() - self._first_arrival()[0])

    @property
    def is_shedding(self) -> bool:
        """Whether the queue has recently been too long for the timeout of its first command."""
        return self._first_arrival()[1] <= self.overload.shed_timeout_s()

    @property
    def is_progressing(self) -> bool:
        """Whether the member has applied one of its own commands recently, while others waited."""
        return monotonic() < self._progress_s + PROGRESS_S

    @property
    def is_busy(self) -> bool:
        """Whether commands wait for the machine, and not for a quorum or a disk."""
        return bool(self._window.unapplied or self.rest_s()) or self.is_progressing

    def committed(self, run: Committed) -> None:
        """Record that some of this member's commands are committed, which may make room."""
        self._window.committed(run)
        if self.batch_ends.sequences:
            self.batch_ends.committed(run, self._window.overtaking)
        if self.waiting:
            self._wake()

    def applied(self, batch: Sequence[Committed], commands: int, seconds: float) -> None:
        """Record that a batch, with commands from any member, took ``seconds`` to apply."""
        own = self._window.applied(batch, commands, seconds)
        if not self.waiting:
            return
        now_s = monotonic()
        if self.is_shedding and self.layer.is_other_behind(batch[-1].last_index):
            # Each batch adds its duration and its share of rest. The limits keep the balance to
            # about one window, so that all members that shed commands rest at the same time.
            began_s = max(self._rest_until_s, now_s - seconds - APPLY_S)
            self._rest_until_s = min(began_s + seconds / BUSY_SHARE, now_s + seconds + 2 * APPLY_S)
        if own:
            self._progress_s = now_s
            self._wake()

    def dropped(self, sequence: int, error: ConsensusError) -> None:
        """Record that a sent command has failed, so that the commands behind it fail too."""
        self._window.forget(sequence)
        if self.waiting:
            if sequence < next(iter(self.waiting)):
                # The waiting commands get an error that their callers retry immediately.
                is_retried = type(error) in (NotLeader, ProposalDropped)
                self._dropped = error if is_retried else ProposalDropped(_BEHIND_FAILED)
            self._wake()

    def cancel(self, sequence: int) -> None:
        """Remove a command, if it is here, because its caller has left before the deadline."""
        arrival = self._arrivals.get(sequence)
        if sequence in self.shed:
            self.overload.note_rejection()
        elif arrival and monotonic() > arrival[0] + APPLY_S and self.is_busy:
            self.overload.note_cancellation(arrival[1])
        self.remove(sequence)

    def remove(self, sequence: int) -> bool:
        """Remove a command; return False if it was not here."""
        if sequence in self.shed:
            self.shed.remove(sequence)
        elif sequence in self.waiting:
            self._pop([sequence])
        else:
            return False
        if not self.waiting:
            self._dropped = None
        return True

    def expire(self, sequence: int, timeout_s: float) -> ProposalDropped | None:
        """Remove a command at its deadline, and return its error; None if it was not here."""
        was_shed = sequence in self.shed
        if not self.remove(sequence):
            return None
        if was_shed or self.is_busy:
            self.overload.note_rejection()
            self.overload.note_missed(timeout_s)
            return QueueFull(
                f"the member is overloaded: the command waited for {timeout_s:g} s behind other "
                "commands, and was not applied"
            )
        return ProposalDropped(
            f"the command was not applied: earlier commands were not committed in {timeout_s:g} s"
        )

    def fail_waiting(self, error: ConsensusError) -> None:
        """Fail the commands that wait or were shed, in their order."""
        sequences = sorted([*self.shed, *self._pop([*self.waiting])])
        self.shed.clear()
        self._dropped = None
        for sequence in sequences:
            self._fail(sequence, error)


def _margin_s(timeout_s: float) -> float:
    return MARGIN_S * min(1, timeout_s / PROPOSE_TIMEOUT_S)
