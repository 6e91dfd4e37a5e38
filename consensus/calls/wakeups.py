"""Watches that a member wakes one at a time, so that a change costs the same for any number.

An ordinary watch repeats its query after each change of its machine. A machine can declare other
rules for its queries in the class attribute ``_raftyard_wakeups``:

- ``SIGNALLED``: the query is repeated after a command has called ``signal`` with its arguments.
- ``BY_KEY``: the same, for a query that users watch. Like ordinary watches, these share runs and
  count towards the member's limit. A subclass does not inherit this rule, because its own commands
  could change the result without a signal.
- ``IN_LINE``: the query returns how many items were claimed so far, and how many are free. The
  member answers one watch for each free item, the oldest watch first.

No rule is part of the replicated state.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

SIGNALLED: Final = "signalled"
BY_KEY: Final = "by key"
IN_LINE: Final = "in line"

SignalKey = tuple[int, tuple[str, ...]]
listeners: Final[dict[SignalKey, set[Callable[[], object]]]] = {}
"""By the ``id`` of a machine, which may be unhashable, and the arguments of a query."""


def signal(machine: object, *arguments: str) -> None:
    """Repeat the signalled queries with these arguments. Any thread of ``machine`` may call it."""
    if listeners:
        for wake in tuple(listeners.get((id(machine), arguments), ())):
            wake()
