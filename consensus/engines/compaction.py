"""Lets an engine's host refuse a snapshot that would replace the log."""

from __future__ import annotations

from typing import Protocol, runtime_checkable


@runtime_checkable
class _CheckingHost(Protocol):
    """The name is private, because a node is its engine's host, and it is not for its users."""

    def _check_compaction(self) -> None: ...


def check_compaction(host: object) -> None:
    """Raise ``SnapshotFailed`` if the host needs its log. Call it just before ``snapshot``."""
    if isinstance(host, _CheckingHost):
        host._check_compaction()
