"""Checks that also run in production: a violation stops the member before it does harm."""

from __future__ import annotations


class InvariantViolated(Exception):
    """Something that Raft rules out has happened: a bug, or a fault of the disk or network."""


class LogRolledBack(InvariantViolated):
    """The log lacks an entry that this member has acknowledged."""

    def __init__(self, index: int) -> None:
        super().__init__(f"this member's log has lost entry {index}, which it had acknowledged")


class CommittedEntriesDiffer(InvariantViolated):
    """A follower has committed entries that its leader lacks, so a majority has lost them."""

    def __init__(self, follower: str) -> None:
        super().__init__(f"{follower} has committed entries that the leader lacks")
        self.follower = follower


def check(condition: bool, message: str) -> None:
    """Raise ``InvariantViolated`` unless ``condition`` holds, also under ``python -O``."""
    if not condition:
        raise InvariantViolated(message)
