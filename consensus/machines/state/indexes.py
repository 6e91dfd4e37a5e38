"""The indexes that a machine's ``__init__`` has declared. They outlast its first tables."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar, Final

from consensus.codec import Table
from consensus.codec.kinds.records import with_stored_names
from consensus.codec.table.mapping import declared_indexes
from consensus.codec.table.parts import Fields
from consensus.machines.state.attributes import attributes_of
from consensus.runtime.logs import get_logger
from consensus.statemachine import Steps

log = get_logger("consensus.methods")

SLOW_BUILD_S: Final = 0.1
REPORTS_MAX: Final = 100


class MachineIndexes:
    """Builds the declared indexes of one machine, and names those that it should declare."""

    names_quick_builds: ClassVar[bool] = False
    """Set by the members of ``raftyard dev``."""

    def __init__(self, machine: Any) -> None:
        self._machine = machine
        self.declared: dict[str, list[Fields]] = {}
        """By attribute."""
        self.is_of_trial = False
        """A trial builds only the indexes that it uses."""
        self._is_attached = False
        self._is_checked = False
        self._reported: set[tuple[str, Fields]] = set()

    def attach(self, *, is_checked: bool) -> None:
        """Note the declarations before the first state is loaded.

        Args:
            is_checked: whether the checking mode is on, which also names a quick build.
        """
        self._is_checked = is_checked
        if self._is_attached or self.is_of_trial:
            return
        self._is_attached = True
        for name, value in attributes_of(self._machine).items():
            if type(value) is Table and (indexes := declared_indexes(value)):
                self.declared[name] = indexes

    def steps(self) -> Steps[None]:
        """Build the declared indexes of the tables that commands have assigned to attributes."""
        for name, indexes in self.declared.items():
            if type(table := getattr(self._machine, name, None)) is Table:
                yield from _declare_steps(table, indexes)

    def steps_for(self, state: Any) -> Steps[None]:
        """Build the declared indexes of a decoded snapshot."""
        if isinstance(state, Mapping):
            for name, indexes in with_stored_names(type(self._machine), self.declared).items():
                if type(table := state.get(name, None)) is Table:
                    yield from _declare_steps(table, indexes)

    def note_build(self, table: object, fields: Fields, seconds: float) -> None:
        """Log the declaration that would have saved a call from building an index."""
        is_slow = seconds > SLOW_BUILD_S
        if not self._is_attached or not (is_slow or self._is_checked or self.names_quick_builds):
            return
        attributes = attributes_of(self._machine).items()
        name = next((name for name, value in attributes if value is table), "")
        is_known = fields in self.declared.get(name, ()) or (name, fields) in self._reported
        if is_known or not (name or is_slow) or len(self._reported) >= REPORTS_MAX:
            return
        self._reported.add((name, fields))
        names = tuple(map(".".join, fields))
        declaration = f"Table(indexes=[{names if len(names) > 1 else names[0]!r}])"
        advice = (
            f"Declare it in __init__: self.{name} = {declaration}"
            if name
            else f"Keep these rows in an attribute of the machine, as {declaration}"
        )
        log.warning(
            f"a call has built an index, and other calls wait during a build. {advice}",
            machine=type(self._machine).__name__,
            seconds=round(seconds, 3),
        )


def _declare_steps(table: Table[Any, Any], indexes: list[Fields]) -> Steps[None]:
    from consensus.codec.table.lookups import declare_steps  # a client does not need it

    return declare_steps(table, indexes)
