"""The read transactions that clients keep open on this member."""

from __future__ import annotations

import secrets
import time
from typing import Final, NamedTuple

from statemachines.sqlite.store.session import Reader

OPEN_MAX: Final = 64
OPEN_S_MAX: Final = 600.0
"""An open read transaction keeps the write-ahead log from being reused."""


class OpenRead(NamedTuple):
    """A reader in its transaction, ``Batches.writes`` before that began, and when it began.

    Each part of a large result counts as a new beginning.
    """

    reader: Reader
    writes: int
    began_s: float


class OpenReads:
    """The idle ones by name. A thread that takes one out owns it, so no lock is needed.

    Any of them can be closed at any time: its client then repeats its reads and compares them.
    """

    def __init__(self) -> None:
        self._idle: dict[str, OpenRead] = {}

    def __bool__(self) -> bool:
        return bool(self._idle)

    def take(self, name: str | None) -> OpenRead | None:
        return self._idle.pop(name or "", None)

    def keep(self, read: OpenRead, name: str | None) -> str:
        """Return the name, or a new one that no other member uses."""
        name = name or secrets.token_hex(12)
        self._idle[name] = read
        return name

    def take_surplus(self, count_max: int = OPEN_MAX) -> list[OpenRead]:
        """Take out those that are too old, and the least recently used beyond a number."""
        idle, oldest_s = list(self._idle.items()), time.monotonic() - OPEN_S_MAX
        taken = [
            self.take(name)
            for place, (name, read) in enumerate(idle)
            if place < len(idle) - count_max or read.began_s < oldest_s
        ]
        return [read for read in taken if read is not None]
