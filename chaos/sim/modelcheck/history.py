"""History variables (as in TLA+): what members committed and led on the way to a state.

They are part of the state: if two paths lead to the same members with different histories, only one
of them may be about to violate an invariant.
"""

from __future__ import annotations

from collections.abc import Sequence

import attrs

from chaos.sim.audit import check_log_matching
from chaos.sim.invariants import final_commit_index, require
from chaos.sim.modelcheck.member import MemberState, Step
from consensus.raft.log import RaftLog
from consensus.raft.messages import LogEntry


@attrs.frozen(slots=True)
class CommittedEntry:
    """A committed entry, and the lowest term of a member that committed it."""

    entry: LogEntry
    term: int


@attrs.frozen(slots=True, cache_hash=True)
class History:
    """The history of one path.

    Args:
        leaders: term and position of each leader.
        committed: all entries that any member committed, from index 1.
        read_from: the number of committed entries when the path's read began.
        begun: whether anything happened.
    """

    leaders: tuple[tuple[int, int], ...] = ()
    committed: tuple[CommittedEntry, ...] = ()
    read_from: int = 0
    begun: bool = False

    def after(
        self, position: int, step: Step, members: Sequence[MemberState], *, read_begins: bool
    ) -> History:
        """Return the history after a step of the member at ``position``; check all invariants."""
        core = step.state.core
        name, log = core.node_id, core.log
        for index in step.reads:
            require(
                index >= self.read_from,
                f"stale read: {name} may read at {index}, but {self.read_from} was committed "
                "before the read began",
            )
        leaders = self.leaders
        if core.is_leader and (core.term, position) not in leaders:
            leaders = self._with_leader(position, core.term, name, log)
        committed = self._with_committed(name, core.term, final_commit_index(core), log)
        for other, member in enumerate(members):
            if other != position:
                check_log_matching([(name, log), (member.core.node_id, member.core.log)])
        if committed and (
            len(committed) > len(self.committed)
            or not all(_has(member, committed[-1].entry) for member in members)
        ):
            check_durable(committed, members)
        read_from = len(self.committed) if read_begins else self.read_from
        history = History(leaders, committed, read_from, True)
        return self if history == self else history

    def _with_leader(
        self, position: int, term: int, name: str, log: RaftLog
    ) -> tuple[tuple[int, int], ...]:
        for led_term, leader in self.leaders:
            require(
                led_term != term or leader == position,
                f"election safety: another member led term {term} before {name}",
            )
        for committed in self.committed:
            entry = committed.entry
            require(
                term <= committed.term or log.has(entry.index, entry.term),
                f"leader completeness: {name} leads term {term} without the committed entry at "
                f"{entry.index} of term {entry.term}",
            )
        return tuple(sorted((*self.leaders, (term, position))))

    def _with_committed(
        self, name: str, term: int, commit_index: int, log: RaftLog
    ) -> tuple[CommittedEntry, ...]:
        known = self.committed
        for index in range(1, min(commit_index, len(known)) + 1):
            require(
                log.entry(index) == known[index - 1].entry,
                f"state machine safety: {name} committed {log.entry(index)}, others "
                f"{known[index - 1].entry}",
            )
        if commit_index <= len(known):
            return known
        require(commit_index <= log.last_index, f"{name} committed what its log does not have")
        new = log.slice(len(known) + 1, commit_index + 1)
        return (*known, *(CommittedEntry(entry, term) for entry in new))


def _has(member: MemberState, entry: LogEntry) -> bool:
    entries = member.disk[1]
    return len(entries) >= entry.index and entries[entry.index - 1] == entry


def check_durable(committed: Sequence[CommittedEntry], members: Sequence[MemberState]) -> None:
    """Check that every committed entry is on the disks of a majority."""
    for entry in (each.entry for each in committed):
        disks = sum(_has(member, entry) for member in members)
        require(
            disks > len(members) // 2,
            f"entry {entry.index} of term {entry.term} is committed and on {disks} of "
            f"{len(members)} disks",
        )
