"""What the other services need to know about a switch. ``switch/gate.py`` implements it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

from consensus.problems import Problem
from consensus.types import Entry


class Gate(Protocol):
    """Keeps a member from the commands of another program; see ``ProgramGate``."""

    is_current: bool
    is_settled: bool
    listeners: list[Callable[[], None]]

    @property
    def is_switching(self) -> bool: ...

    async def wait_changed(self, timeout_s: float | None = None) -> None: ...

    def may_block(self, entries: Sequence[Entry]) -> bool: ...

    def passable(self, entries: Sequence[Entry]) -> int: ...

    def problem(self) -> Problem: ...
