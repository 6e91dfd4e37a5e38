"""Majorities of a configuration. A joint configuration needs one of each set of voters."""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence

from consensus.quorum import quorum_size
from consensus.raft.configuration import Configuration
from consensus.types import NodeId


class VoteResult(enum.Enum):
    """The state of an election."""

    PENDING = "pending"
    WON = "won"
    LOST = "lost"


def committed_index(configuration: Configuration, match_index: Mapping[NodeId, int]) -> int:
    """Return the greatest index that a majority has reached. Missing members have 0."""
    index = _majority_index(configuration.voters, match_index)
    if configuration.voters_outgoing:
        index = min(index, _majority_index(configuration.voters_outgoing, match_index))
    return index


def vote_result(configuration: Configuration, votes: Mapping[NodeId, bool]) -> VoteResult:
    """Return whether these votes decide the election."""
    if committed_index(configuration, votes):
        return VoteResult.WON
    possible = dict.fromkeys(configuration.all_voters, True) | dict(votes)
    return VoteResult.PENDING if committed_index(configuration, possible) else VoteResult.LOST


def _majority_index(voters: Sequence[NodeId], match_index: Mapping[NodeId, int]) -> int:
    ranked = sorted([match_index.get(voter, 0) for voter in voters], reverse=True)
    return ranked[quorum_size(len(ranked)) - 1]
