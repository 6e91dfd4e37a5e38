"""What the other services need to know about the change of a program."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

from consensus.errors import ConsensusError
from consensus.problems import Problem
from consensus.types import Entry


class Gate(Protocol):
    """Keeps a member from the commands of another program; see ``ProgramGate``."""

    label: str
    has_auto_switch: bool
    is_current: bool
    is_settled: bool
    listeners: list[Callable[[], None]]

    @property
    def is_switching(self) -> bool: ...

    async def wait_changed(self, timeout_s: float | None = None) -> None: ...

    def may_block(self, entries: Sequence[Entry]) -> bool: ...

    def passable(self, entries: Sequence[Entry]) -> int: ...

    @property
    def problem(self) -> Callable[[], Problem]: ...


class SetupCommands(Protocol):
    """The commands that must precede a machine's first call; see ``Admission``."""

    @property
    def needs_setup(self) -> bool: ...

    async def wait_for_setup(self, timeout_s: float, error: type[ConsensusError]) -> float: ...
