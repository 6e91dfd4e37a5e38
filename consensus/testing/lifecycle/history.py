"""A history is a setup and a list of steps. Its ``repr`` is the code that replays it."""

from __future__ import annotations

from typing import Any, Final

import attrs

from consensus.errors import _reduce_exception
from consensus.testing.lifecycle.values import source

GUARANTEES: Final = {
    1: "an acknowledged command keeps its effect and its result",
    2: "no call halts the group",
    3: "a member discards no intact data",
    4: "accepted operations leave a group that can elect a leader",
    5: "a member without the group's state answers no calls",
    6: "a program can read what it has written",
    7: "nobody else has a grant while its holder may rely on it",
    8: "streams never go back, and end only for a documented reason",
    9: "members report differences, and only differences",
    10: "a timer runs once, when it is due",
    11: "a restored group repeats no fencing token and no position of an event",
}


class Violation(AssertionError):
    """A guarantee was violated.

    Args:
        guarantee: a key of ``GUARANTEES``.
        kind: a short description that is the same every time the same defect occurs.
        details: what was observed.
    """

    __reduce_ex__ = _reduce_exception

    def __init__(self, guarantee: int, kind: str, details: str) -> None:
        super().__init__(f"{kind}: {details}\nExpected: {GUARANTEES[guarantee]}.")
        self.guarantee = guarantee
        self.kind = kind


@attrs.frozen(repr=False)
class Setup:
    """The initial configuration of the group in a history.

    Args:
        machines: the names of the state machines to run. If empty, all of them run.
        size: the number of members.
        founders: how many members bootstrap the group. The others join afterwards.
        snapshot_entries: see ``Replica``; None for the default.
        earlier: whether the group starts with the earlier releases of the state machines.
        secret: whether the members have a secret. The caller ``client`` then uses credentials.
    """

    machines: tuple[str, ...] = ()
    size: int = 3
    founders: int = 3
    snapshot_entries: int | None = None
    earlier: bool = False
    secret: bool = False

    def __repr__(self) -> str:
        values = [(each, getattr(self, each.name)) for each in attrs.fields(Setup)]
        given = [f"{each.name}={value!r}" for each, value in values if value != each.default]
        return f"Setup({', '.join(given)})"


class Step:
    """One operation in a history.

    Args:
        operation: the name of the operation.
        overlap_ms: begin the next step after this time, even if the operation has not ended.
        arguments: the operation's arguments. ``member`` is an index into the list of current
            members.
    """

    def __init__(self, operation: str, /, overlap_ms: int | None = None, **arguments: Any) -> None:
        self.operation = operation
        self.overlap_ms = overlap_ms
        self.arguments = arguments

    def __repr__(self) -> str:
        parts = [f"{name}={source(value)}" for name, value in self.arguments.items()]
        if self.overlap_ms is not None:
            parts.append(f"overlap_ms={self.overlap_ms}")
        return f"Step({', '.join([repr(self.operation), *parts])})"


@attrs.frozen(repr=False)
class History:
    """A sequence of steps to run on one group.

    After the last step, all faults are healed and the checks run.

    Args:
        setup: the group with which the history begins.
        steps: the operations, in the order in which they begin.
    """

    setup: Setup
    steps: list[Step]

    def __repr__(self) -> str:
        return "\n".join([f"History({self.setup}, [", *(f"    {s}," for s in self.steps), "])"])
