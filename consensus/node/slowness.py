"""Finds out whether this member is slow because of its disk, commands, CPU or file descriptors.

Each cause has two tests. One needs no other member: a single write or command has waited for
``SLOW_S``. The other covers a member that finishes each of them in time, but takes too few entries:
the leader finds it behind while its disk or its machine is almost never idle. Without that test,
the leader would blame the network (see ``hosting/status/slow_peers``). Only a host that exchanges
reports with the leader can make the second test.

A healthy member is also late after a restart or a pause, but its backlog shrinks.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from consensus.engine import Engine
from consensus.node.applier import Applier
from consensus.node.scheduler import MERGED_COMMANDS_MAX
from consensus.problems import Code, Problem, advised
from consensus.runtime.logs import get_logger
from consensus.runtime.system.shortage import lacks_descriptors

log = get_logger(__name__)

SAMPLE_S: Final = 0.25
SLOW_S: Final = 5.0
"""Five default election timeouts. Shorter timeouts do not lower it, or a busy host would warn."""
BLOCKED_S: Final = 0.75
"""The event loop was blocked if two samples are this far apart, and also an election timeout."""
BLOCKS_MIN: Final = 3
"""A single pause of the process is over by the time that the member can report it."""
BUSY_SHARE: Final = 0.8

# The values of ``NodeStatus.slow_cause``.
_DISK: Final = "disk"
_COMMANDS: Final = "commands"
_DESCRIPTORS: Final = "descriptors"
_MESSAGES: Final = {
    _DISK: ("its disk does not sync the log in time", "Check or replace that disk"),
    _COMMANDS: (
        "its commands take too long, or its process gets too little CPU",
        "Check the CPU load of its host and its process, and the time that its commands take",
    ),
    _DESCRIPTORS: (
        "its process has no file descriptors left",
        "Close connections or files in that process, or raise its limit (ulimit -n, LimitNOFILE=)",
    ),
}


class _Sample(NamedTuple):
    time_s: float
    due_index: int
    """The last delivered command; 0 if the machine is not expected to apply commands now."""
    applied_index: int
    running_commands: int
    """The size of the running batch."""
    is_applying: bool
    unsynced_s: float | None
    """The age of the oldest write to the log; None if there is none."""
    lacks_descriptors: bool
    batch_steps: int
    calls: int
    """See ``Layer.applied_calls``."""

    def backlog_by_steps(self) -> int:
        """Estimate the waiting commands, counting each step of the running batch as one command."""
        return self.due_index - self.applied_index - min(self.batch_steps, self.running_commands)

    def backlog_by_calls(self) -> int:
        """Return the waiting commands plus an offset, so only differences are meaningful."""
        return self.due_index - self.calls


class Slowness:
    """Samples one node between ``start`` and ``stop``, and logs each new cause."""

    def __init__(self, engine: Engine, applier: Applier) -> None:
        self._engine = engine
        self._applier = applier
        self._samples: deque[_Sample] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self.cause = ""
        """Why the member is slow, or "" if it is not."""
        self.changed = asyncio.Event()
        """Set whenever there is a new cause."""
        self.is_behind_leader: Callable[[], bool] = lambda: False
        """A host that knows the leader's view of this member replaces this function."""
        self.commands_hint = ""
        """Ends the remedy for slow commands, if the host measures their durations."""

    def start(self) -> None:
        """Take the first sample. Each sample schedules the next."""
        self._sample()

    def stop(self) -> None:
        """Stop sampling, and withdraw the problem."""
        if self._timer is not None:
            self._timer.cancel()
        self.cause = ""

    def problems(self) -> list[Problem]:
        """Return the ``member-slow`` warning, if the member is slow."""
        if not (cause := self.cause):
            return []
        name, (text, remedy) = self._engine.node_id, _MESSAGES[cause]
        remedy += self.commands_hint if cause == _COMMANDS else ""
        return [advised(Code.MEMBER_SLOW, f"{name} is slow: {text}", [name], remedy=remedy)]

    def _sample(self) -> None:
        # A sleeping task would need two turns of the loop, and measure two commands as one pause.
        self._timer = asyncio.get_running_loop().call_later(SAMPLE_S, self._sample)
        samples, slow_s = self._samples, self._engine.scaled_timeout_s(SLOW_S)
        samples.append(_sample_of(self._engine, self._applier))
        while len(samples) > 1 and samples[1].time_s < samples[-1].time_s - 2 * slow_s:
            samples.popleft()
        blocked_s = max(BLOCKED_S, self._engine.election_timeout_s)
        previous, self.cause = self.cause, self._find_cause(slow_s, blocked_s)
        if self.cause not in ("", previous):
            log.warning(self.problems()[0].text, code=Code.MEMBER_SLOW.value)
            self.changed.set()

    def _find_cause(self, slow_s: float, blocked_s: float) -> str:
        since_s = self._samples[-1].time_s - slow_s
        earlier = [each for each in self._samples if each.time_s <= since_s]
        recent = [*self._samples][len(earlier) :]
        if sum(each.lacks_descriptors for each in recent) > 1:
            return _DESCRIPTORS
        if any((each.unsynced_s or 0) >= slow_s for each in recent):
            return _DISK
        if not earlier:
            return ""
        if self._is_late([earlier[-1], *recent]) or self._is_blocked(blocked_s, slow_s):
            return _COMMANDS
        if self.is_behind_leader():
            if sum(each.is_applying for each in recent) >= BUSY_SHARE * len(recent):
                return _COMMANDS
            if sum(each.unsynced_s is not None for each in recent) >= BUSY_SHARE * len(recent):
                return _DISK
        return ""

    def _is_late(self, samples: Sequence[_Sample]) -> bool:
        """Return whether a command of the first sample still waits, unless the member catches up.

        It catches up if its backlog shrinks. The applied index stands still during a batch, so
        steps and calls show the progress there. A batch above the scheduler's limit is excused: it
        has arrived in one piece, and each of its steps may apply many commands.

        A growing backlog also shrinks for moments, so catching up does not end a problem.
        """
        if samples[0].due_index <= samples[-1].applied_index:
            return False
        shrinks = any(
            backlog(samples[-1]) < max(map(backlog, samples))
            for backlog in (_Sample.backlog_by_steps, _Sample.backlog_by_calls)
        )
        is_long = samples[-1].running_commands > MERGED_COMMANDS_MAX
        catches_up = (is_long or shrinks) and not self.cause
        return all(each.due_index for each in samples) and not catches_up

    def _is_blocked(self, blocked_s: float, slow_s: float) -> bool:
        """Return whether the event loop was blocked repeatedly, and for half of the time.

        A reported problem needs no further repetition. Several slow commands can run between two
        samples, so a loop that is always blocked may show only one or two long blocks.
        """
        gaps_s = [after.time_s - before.time_s for before, after in pairwise(self._samples)]
        blocks_s = [gap_s for gap_s in gaps_s if gap_s >= blocked_s]
        is_repeated = len(blocks_s) >= BLOCKS_MIN or self.cause == _COMMANDS
        return is_repeated and sum(blocks_s) >= slow_s


def _unsynced_s(engine: Engine) -> float | None:
    try:
        return engine.stats().unsynced_s
    except Exception:  # a custom engine without working statistics can still run a bare node
        return None


def _sample_of(engine: Engine, applier: Applier) -> _Sample:
    # A pause, a restore, a deployment and a long query have their own problems.
    applies = applier.layer.can_lead() and not (applier.paused.is_set() or applier.is_restoring)
    return _Sample(
        time.monotonic(),
        applier.delivered_index if applies else 0,
        applier.applied.index,
        sum(len(run.commands) for run in applier.scheduler.applying),
        applies and applier.scheduler.has_batches,
        _unsynced_s(engine),
        lacks_descriptors(),
        applier.scheduler.batch_steps,
        applier.layer.applied_calls(),
    )
