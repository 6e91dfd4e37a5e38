"""Divides a script into requests.

Within a transaction, a request for one write offers the writes after it; see ``Offers``. The member
decides how many of them it runs. It stops at an error or after some time, and a member of release
0.12 runs none. The writes that it has left are offered again, so an offer is at most twice as long
as what the member ran last time. Otherwise slow statements would each carry a full request.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from statemachines.sqlite.syntax import DML, first_word

FOLLOWING_MAX: Final = 1_000
FOLLOWING_CHARACTERS_MAX: Final = 256 * 1024
"""A character takes at most 6 bytes in a long request, so this is far below a member's limit."""

_WRITES: Final = frozenset({*DML, "create", "drop", "alter"})


def is_plain_write(sql: str) -> bool:
    """Return whether a statement certainly has no rows, and needs nothing from the connection."""
    return first_word(sql) in _WRITES and "returning" not in sql.lower()


class Script:
    """Statements that run in their order until one fails.

    Attributes:
        done: the number of statements that have succeeded.
    """

    def __init__(self, statements: Iterable[str]) -> None:
        self.done = 0
        self._statements = list(statements)
        self._offered = 0
        self._offered_max = FOLLOWING_MAX

    def current(self) -> str | None:
        """Return the next statement, or None at the end."""
        return self._statements[self.done] if self.done < len(self._statements) else None

    def following(self, settings: str) -> list[str]:
        """Return the writes that can be sent with the current statement, each after settings."""
        writes, characters, start = [], 0, self.done + 1
        for at in range(start, min(start + self._offered_max, len(self._statements))):
            characters += len(sql := self._statements[at]) + len(settings)
            if characters > FOLLOWING_CHARACTERS_MAX or not is_plain_write(sql):
                break
            writes.append(settings + sql)
        self._offered = len(writes)
        return writes

    def advance(self, following: int, *, has_failed: bool) -> None:
        """Note that the current statement and so many others have run; the last may have failed."""
        self.done += following + (not has_failed)
        if following < self._offered or following == self._offered_max:
            self._offered_max = min(2 * following + 1, FOLLOWING_MAX)
        self._offered = 0
