"""The unique constraints of a machine, which belong to its attributes and not to its tables.

A snapshot does not store what ``Table(unique=...)`` was given, so a member that has loaded one has
tables without it, while a member that has replayed the log still has the originals. Both must reach
the same verdict. A command therefore obeys only what ``__init__`` has declared for the attribute
that holds a table at that moment. This also covers a table that a command or migration puts there.

A constraint on a table in any other place would silently end at the next restart, so it is an
error.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from consensus.codec import Table
from consensus.codec.current import TableUser
from consensus.codec.table import unique
from consensus.codec.table.mapping import encoded_rows, unique_tables_created
from consensus.codec.table.unique import Constraints
from consensus.machines.state.attributes import attributes_of
from consensus.machines.undo.verdict import tables_in_state

_MISPLACED: Final = (
    "a Table has unique=, but __init__ does not declare that for an attribute that holds it, so a "
    "restart would end the constraint. Write self.users = Table(unique=[...]) in __init__"
)
_ON_DISK: Final = (
    "Table(unique=...) works only in an in-memory state machine. Declare the constraint in this "
    "machine's database"
)


def _attribute(machine: Any, name: str) -> Any:
    """Read an attribute without making the running command save it."""
    try:
        return object.__getattribute__(machine, name)
    except AttributeError:
        return None


class UniqueConstraints:
    """What one machine's ``__init__`` has declared. Copies of the machine share this object.

    Attributes:
        declared: the constraints of each attribute that has any.
        is_final: whether ``__init__`` has certainly returned, so that ``declared`` is complete.
    """

    def __init__(self) -> None:
        self.declared: dict[str, Constraints] = {}
        self.is_final = False
        self._seen: set[str] = set()
        self._mistake = ""
        self._created_before = unique_tables_created()

    def note(self, machine: Any) -> None:
        """Note the declarations so far. ``__init__`` itself can call a command."""
        if self.is_final or not unique_tables_created():
            return
        for name, value in attributes_of(machine).items():
            if name not in self._seen and type(value) is Table and value._unique:
                self.declared[name] = value._unique
            self._seen.add(name)

    def of(self, adapter: Any) -> dict[str, Constraints]:
        """Return all declarations. The first call must precede any change to the state."""
        if not self.is_final:
            self.note(machine := adapter.machine)
            self.is_final = True
            if self.declared and (adapter.always_atomic or adapter.is_durable):
                self._mistake = _ON_DISK
            elif unique_tables_created() > self._created_before and adapter.stores_attributes:
                tables = tables_in_state(machine)
                if not all(self._is_covered(machine, table) for table in tables):
                    self._mistake = _MISPLACED
        return self.declared

    def check_declarations(self, adapter: Any) -> None:
        """Raise ``TypeError`` if the machine declares a constraint that it could not keep."""
        self.of(adapter)
        if self._mistake:
            raise TypeError(self._mistake)

    def tables(self, machine: Any) -> dict[str, Any]:
        """Return the current value of each attribute that has constraints."""
        return {name: _attribute(machine, name) for name in self.declared}

    def bind(self, machine: Any) -> None:
        """Give new tables their constraints, for the assignments of a test outside any command."""
        for name, table in self.tables(machine).items():
            if type(table) is Table:
                table._unique = self.declared[name]

    def of_table(self, machine: Any, table: object) -> list[tuple[str, Constraints]]:
        """Return each attribute that holds a table and has constraints, with these constraints."""
        return [pair for pair in self.declared.items() if _attribute(machine, pair[0]) is table]

    def check_command(self, running: TableUser, before: Mapping[str, Any]) -> None:
        """Raise if a command must be undone. ``before`` is the result of ``tables`` at its start.

        The command's open rows must have been encoded.
        """
        if running.unique_tables:
            self._check_created(running.machine, running.unique_tables)
        for name, earlier in before.items():
            table = _attribute(running.machine, name)
            if table is not earlier:
                self._check_table(running, name, table)
            elif type(table) is Table and table._writer and table._rows is not table._before:
                for fields in self.declared[name]:
                    unique.check_open_rows(table, name, fields)

    def check_migration(self, running: TableUser, machine: Any) -> None:
        """Raise if any rows violate a constraint."""
        self._check_created(machine, running.unique_tables)
        for name, table in self.tables(machine).items():
            self._check_table(running, name, table)

    def _check_table(self, running: TableUser, name: str, table: Any) -> None:
        if type(table) is Table:
            table._use(None)  # rows that ``__init__`` has left open are encoded as on any member
            rows, codec = encoded_rows(table, running.row_codec()), running.row_codec()
            for fields in self.declared[name]:
                unique.check_all_rows(rows, name, fields, codec)
                unique.check_names(table, fields)
            table._unique = self.declared[name]
        elif isinstance(table, Mapping):
            raise TypeError(f"{name} has a unique constraint, so it must be a Table")

    def _check_created(self, machine: Any, created: Iterable[Table[Any, Any]]) -> None:
        suspects = {id(table) for table in created if not self._is_covered(machine, table)}
        if suspects and not suspects.isdisjoint(map(id, tables_in_state(machine))):
            raise TypeError(_MISPLACED)

    def _is_covered(self, machine: Any, table: Table[Any, Any]) -> bool:
        declared = {fields for _, each in self.of_table(machine, table) for fields in each}
        return declared.issuperset(table._unique)
