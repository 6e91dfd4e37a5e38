"""Quorum arithmetic for one set of voters. ``raft.quorum`` extends it to joint configurations."""

from __future__ import annotations


def quorum_size(voters: int) -> int:
    """Return the smallest majority of this many voters. Any two such majorities overlap."""
    return voters // 2 + 1


def is_quorum(count: int, voters: int) -> bool:
    """Return whether ``count`` of this many voters are a majority."""
    return count >= quorum_size(voters)
