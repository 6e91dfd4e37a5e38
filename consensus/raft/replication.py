"""Log replication, the leader's requests: AppendEntries and InstallSnapshot (paper, 5.3 and 7).

Entries are appended at once and sent with the next ``Ready``, so that the entries of several
callers share a message. The leader's own sync runs at the same time (section 10.2.1).
"""

from __future__ import annotations

from collections.abc import Iterable

from consensus.raft.invariants import check
from consensus.raft.messages import AppendEntries, EntryKind, InstallSnapshot, LogEntry
from consensus.raft.progress import Progress, ProgressState
from consensus.raft.state import RaftState
from consensus.types import NodeId


def start_term(state: RaftState) -> None:
    """Initialize the leader's state and append a no-op entry.

    The leader may commit entries of earlier terms only together with one of its own (figure 8).
    """
    state.reset_leader_state()
    state.leader_since = state.now_ticks
    uncommitted = state.log.slice(state.commit_index + 1, state.log.last_index + 1)
    state.uncommitted_bytes = sum(len(entry.data) for entry in uncommitted)
    add_new_members(state)
    append(state, [(EntryKind.NOOP, b"")])


def add_new_members(state: RaftState) -> None:
    """Start replication to the members of the configuration that have none yet."""
    for peer in state.configuration.members:
        if peer != state.node_id and peer not in state.progress:
            progress = state.progress[peer] = Progress(
                state.log.last_index + 1,
                state.config.inflight_messages_max,
                state.config.inflight_bytes_max,
            )
            schedule_append(state, progress, even_empty=True)


def append(state: RaftState, items: Iterable[tuple[EntryKind, bytes]]) -> None:
    """Append entries of the leader's term and schedule their replication."""
    index, term, size = state.log.last_index, state.term, 0
    entries = []
    for kind, data in items:
        index += 1
        entries.append(LogEntry(index, term, kind, data))
        size += len(data)
    state.uncommitted_bytes += size
    state.log.append(entries)
    state.append_due = True


def schedule_append(state: RaftState, progress: Progress, *, even_empty: bool = False) -> None:
    """Schedule AppendEntries to a member that lacks entries or the commit index, or to any."""
    progress.empty_due = progress.empty_due or even_empty
    if (
        even_empty
        or progress.next_index <= state.log.last_index
        or progress.commit_sent < state.commit_index
    ):
        state.append_due = True


def send_scheduled(state: RaftState) -> None:
    """Send every member what it lacks, if that is scheduled."""
    if state.append_due:
        state.append_due = False
        slices: dict[int, tuple[LogEntry, ...]] = {}
        for peer in state.peers:
            _send_append(state, peer, slices)


def _send_append(state: RaftState, peer: NodeId, slices: dict[int, tuple[LogEntry, ...]]) -> None:
    """Send what a member lacks, up to its in-flight limits.

    ``slices`` are the entries sent to other members, by first index.
    """
    progress = state.progress[peer]
    even_empty, progress.empty_due = progress.empty_due, False
    commit = state.commit_index
    while not progress.paused:
        first = progress.next_index
        if first <= state.log.snapshot.index or (first == 1 and progress.needs_state):
            if progress.recent_active:  # otherwise the transfer would fail
                progress.become_snapshot(max(1, state.log.snapshot.index))
                state.send(InstallSnapshot(state.node_id, peer, state.term, state.log.snapshot))
            return
        entries = slices.get(first)
        if entries is None:
            entries = slices[first] = tuple(
                state.log.slice(first, state.log.last_index + 1, state.config.message_bytes_max)
            )
        quiet = not entries and not even_empty
        if quiet and (progress.state is ProgressState.PROBE or progress.commit_sent >= commit):
            return
        even_empty = False
        prev_term = state.log.term_at(first - 1)
        check(prev_term is not None, "a leader sends only what follows its own entries")
        state.send(
            AppendEntries(
                state.node_id, peer, state.term, first - 1, prev_term or 0, entries, commit, quiet
            )
        )
        progress.commit_sent = commit
        if entries:
            progress.sent(entries[-1].index, sum(len(entry.data) for entry in entries))
        if progress.state is ProgressState.PROBE:
            progress.probe_sent = True
