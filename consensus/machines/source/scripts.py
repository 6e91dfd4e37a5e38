"""What the compatibility check needs to know about the SQL scripts of a machine."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Protocol

from consensus.machines.adapter import Adapter


class Scripts(Protocol):
    """The scripts of one class. Reading a database changes no data, and raises ``OSError``."""

    declared: Sequence[str]

    def applied_in_directory(self, directory: Path) -> list[str]:
        """Return the applied scripts of the database in the machine's directory."""

    def applied_in_snapshot(self, chunks: Iterable[bytes], scratch: Path | None) -> list[str]:
        """Return the applied scripts. A copy goes to ``scratch``, an open store's directory."""

    def digest(self, script: str) -> str:
        """Return a hash that ignores comments and white space."""

    def is_edited(self, applied: str, declared: str) -> bool:
        """Return whether two scripts differ in more than white space that has no meaning."""

    def only_adds(self, script: str) -> bool:
        """Return whether code that does not know a script still works after it."""


def scripts_of(adapter: Adapter) -> Scripts | None:
    """Return None for a kind of machine that has no scripts."""
    create = getattr(type(adapter.machine), "_raftyard_scripts", None)
    return create() if create else None
