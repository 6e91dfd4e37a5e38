"""Keeps the effect of a write whose answer is lost, until a read at another member has ended.

A cell has only a few such writes. If the next write of the key replaced the value before a read, no
history could show that a refused write was applied.
"""

from __future__ import annotations

import math
import time
from typing import Final

import attrs

from chaos.history.format import Operation, Outcome

READ_WITHIN_S: Final = 6.0
"""The read may wait for an election. After this time, the key gets writes again."""


@attrs.define
class _Write:
    """A write at ``member``, with the methods that have not read its key since its delivery."""

    member: str
    methods: set[str]
    reads: set[int] = attrs.Factory(set)
    """The reads that were sent late enough."""


class UnreadWrites:
    """The keys that get no further writes. Calls without a key count as one key."""

    def __init__(self) -> None:
        self._reading_methods: dict[str, set[str]] = {}
        """By key."""
        self._writes: dict[str, _Write] = {}
        self._deadline_s = math.inf

    @property
    def keys(self) -> list[str]:
        return list(self._writes) if time.monotonic() < self._deadline_s else []

    def begin(self) -> None:
        """Forget the writes of the previous fault."""
        self._writes = {}
        self._deadline_s = math.inf

    def add(self, write: Operation) -> None:
        """Add a write before it is sent, unless the workload has never read its key."""
        if methods := self._reading_methods.get(write.key):
            self._writes[write.key] = _Write(write.node, set(methods))

    def delivered(self) -> None:
        """Count the reads from now on, because the writes have reached the group or never will."""
        self._deadline_s = time.monotonic() + READ_WITHIN_S

    def awaits(self, member: str, method: str, key: str) -> bool:
        """Return whether a read would count now."""
        if self._deadline_s == math.inf or key not in self.keys:
            return False
        return member != self._writes[key].member and method in self._writes[key].methods

    def sent(self, operation: Operation) -> None:
        if not operation.may_write:
            self._reading_methods.setdefault(operation.key, set()).add(operation.method)
            if self.awaits(operation.node, operation.method, operation.key):
                self._writes[operation.key].reads.add(operation.id)

    def ended(self, operation: Operation) -> None:
        write = self._writes.get(operation.key)
        if write and operation.id in write.reads and operation.outcome is Outcome.OK:
            write.methods.discard(operation.method)
            if not write.methods:
                del self._writes[operation.key]
