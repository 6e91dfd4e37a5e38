"""Early commit notification: a follower learns of a commit without another round trip.

An entry is committed once a majority has it on disk. Of three members, the leader and one follower
are a majority. So as soon as the leader has synced an entry, it sends the follower that forwarded
the command a commit index which includes the entry. The follower applies it after its own sync.

Until then the follower's commit index is ahead of what a majority has on disk. It has no effect
outside the follower: acknowledgements, votes and the stored commit index all follow that sync.

The leader may learn of that commit last. Its reads therefore wait for ``early_commit_index``.
"""

from __future__ import annotations

from consensus.raft.messages import AppendEntries
from consensus.raft.progress import ProgressState
from consensus.raft.quorum import committed_index
from consensus.raft.state import RaftState


def notify_early_commit(state: RaftState) -> None:
    """After a sync of the leader, send commit indexes that hold once their receiver has synced.

    None are sent during a membership change, because the majority changes, nor while a member may
    need a snapshot: it commits nothing before the transfer ends, and if the forwarder is lost
    meanwhile, all reads would wait that long.
    """
    waiting = [
        (peer, progress)
        for peer, progress in state.progress.items()
        if progress.state is ProgressState.REPLICATE
        and progress.forwarded_index > progress.commit_sent
    ]
    if not waiting or state.log.configurations[-1][0] > state.commit_index:
        return
    if any(each.match_index < state.log.snapshot.index for each in state.progress.values()):
        return
    match_index = {peer: progress.match_index for peer, progress in state.progress.items()}
    match_index[state.node_id] = state.log.persisted_index
    for peer, progress in waiting:
        sent = progress.next_index - 1
        index = committed_index(state.configuration, {**match_index, peer: sent})
        if index <= max(state.commit_index, progress.commit_sent) or (
            state.log.term_at(index) != state.term
        ):
            continue
        state.early_commit_index = max(state.early_commit_index, index)
        progress.commit_sent = index
        sent_term = state.log.term_at(sent) or 0
        state.send(
            AppendEntries(state.node_id, peer, state.term, sent, sent_term, (), index, quiet=True)
        )
