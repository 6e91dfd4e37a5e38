"""Discards a command's events and timer changes together with the statements beside them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from consensus.plugins import timer_savepoint
from consensus.runtime.behaviours import ATOMIC_COMMANDS
from statemachines.sqlite.store.rules import is_active
from statemachines.sqlite.syntax import first_word, tokens_of, unquoted

WITH_BLOCK: Final = "with_block"
"""The name of the savepoint of ``with self.db:``."""


class Savepoints:
    """Mirrors SQLite's stack of savepoints for one command."""

    def __init__(self) -> None:
        self._stack: list[tuple[bytes, Callable[[], None]]] = []

    def follow(self, sql: str) -> None:
        """Take note of a statement that has succeeded."""
        if (verb := first_word(sql)) not in ("savepoint", "release", "rollback"):
            return
        token = [each for each in tokens_of(sql) if each != ";"][-1]
        name = unquoted(token).encode().lower()  # SQLite ignores the case of ASCII letters only
        if name != WITH_BLOCK.encode() and not is_active(ATOMIC_COMMANDS):
            return
        if verb == "savepoint":
            self._stack.append((name, timer_savepoint()))
        elif places := [at for at, (each, _) in enumerate(self._stack) if each == name]:
            if verb == "rollback":
                self._stack[places[-1]][1]()
            del self._stack[places[-1] + (verb == "rollback") :]
