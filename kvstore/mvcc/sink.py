"""The interface through which the store reports its changes to watches."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from kvstore.pb.mvccpb_pb2 import Event


class StagedEvents(Protocol):
    """Collects the events of a sliced write. If the write fails, they are never published."""

    def add(self, revision: int, events: Sequence[Event]) -> None:
        """Take the next events; one revision may come in many parts."""

    def publish(self) -> None:
        """The write is complete and visible."""


class WatchSink(Protocol):
    """Receives changes. ``apply`` calls the methods, so they must return quickly."""

    def has_watchers(self) -> bool:
        """Whether the next write needs events; if not, its revision may come without them."""

    def notify(self, revision: int, events: Sequence[Event]) -> None:
        """A revision was applied; ``events`` are in order, without ``prev_kv``."""

    def stage(self) -> StagedEvents:
        """A sliced write begins; its events go to the result, and not to ``notify``."""

    def restored(self) -> None:
        """All state was replaced by a snapshot."""

    def compacted(self, revision: int) -> None:
        """Revisions before ``revision`` can no longer be read."""
