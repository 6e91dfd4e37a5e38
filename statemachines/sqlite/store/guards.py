"""Temporary triggers that reject the rows with which SQLite would become nondeterministic.

Each member runs the same statements on its own database, so a statement must have the same effect
everywhere. Replacing functions such as ``random()`` covers most cases, but not three kinds of rows:

- A row with the largest rowid. Afterwards SQLite would choose rowids at random.
- A row that needs a new rowid although the largest one was used. That is possible in a virtual
  table, which cannot have triggers, and with AUTOINCREMENT, which also counts ignored rows. SQLite
  would choose a rowid at random, or report a full disk.
- A row for which an index, a generated column or a CHECK would read the clock. SQLite rejects that
  itself, but not for our replacements of its time functions. The index would then no longer match
  its table.

Inspecting the statement cannot find these rows, because the value may come from a parameter, a
subquery or a user's trigger, as in ``date(x)`` where ``x`` is 'now'. Only a trigger sees each row
that is really written. The triggers are temporary so that they belong to the writer's connection.
They are in no snapshot, hash or dump, and users do not see them in their schema.

The invariant is that *the guards depend only on the current schema, and all rows satisfy them*. A
member that has just started must have the same guards as one that has seen every change. So they
are derived anew when the database is opened, and after each change of the schema. A guard's name is
a hash of its definition, which shows whether it is new. For a new guard, the existing rows are
checked too, because CREATE INDEX and ALTER TABLE fire no triggers. A way to change the schema that
does not end in ``update_guards`` would make a restarted member accept other rows than the rest.
"""

from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from statemachines.sqlite.protocol import RESERVED_PREFIX
from statemachines.sqlite.store.functions import TIME_FUNCTIONS
from statemachines.sqlite.store.tables import Run
from statemachines.sqlite.syntax import calls_in, literal, quoted, rowid_name, unquoted, words_of

ROWID_MAX: Final = 2**63 - 1
ROWID_REFUSAL: Final = f"the rowid {ROWID_MAX} is not allowed: later rowids would be random"
READS_CLOCK: Final = f"{RESERVED_PREFIX}_reads_clock"
SHADOWS_WITH_ROWIDS: Final = ("_content", "_docsize", "_rowid")
"""The tables in which full-text and R*Tree indexes store one row for each of their rows."""

_CLOCK_REFUSAL: Final = (
    "non-deterministic use of the current time in an index, generated column or CHECK constraint"
)
_ROWID_GUARD: Final = f"{RESERVED_PREFIX}_rowid_"
_CLOCK_GUARD: Final = f"{RESERVED_PREFIX}_clock_"
_NAMES_MAX: Final = 1_000

Tables = Collection[str] | None
"""Names in lower case, or None for all tables."""


class _Guard(NamedTuple):
    prefix: str
    table: str
    events: tuple[str, ...]
    new_row: str
    """The condition under which a new row is refused."""
    existing_row: str
    """The same condition for the rows of the table, or "" if those need no check."""
    message: str


def affected_tables(run: Run, sql: str) -> Tables:
    """Return the tables whose guards a CREATE, ALTER or DROP statement may change, and others."""
    names = set(map(unquoted, words_of(sql)))
    if not sql.isascii() or RESERVED_PREFIX in sql.lower() or len(names) > _NAMES_MAX:
        return None
    if "index" in names and "drop" in names:
        owners = run(f"SELECT tbl_name FROM sqlite_master WHERE {_among('name', names)}")
        if not all(table.isascii() for (table,) in owners):
            return None
        names |= {table.lower() for (table,) in owners}
    if not names.isdisjoint(("virtual", "rename")):
        names |= {name + suffix for name in names for suffix in SHADOWS_WITH_ROWIDS}
    return names


def installed_guards(run: Run, tables: Tables) -> set[str]:
    """Return the names of the guards of some tables."""
    condition = f"type = 'trigger' AND {_among('tbl_name', tables)}"
    return {name for (name,) in run(f"SELECT name FROM sqlite_temp_master WHERE {condition}")}


def remove_guards(run: Run, names: set[str]) -> None:
    """Remove guards. ALTER TABLE cannot drop a column or rename a virtual table that they name."""
    for name in names:
        run(f"DROP TRIGGER temp.{name}")


def update_guards(run: Run, checked: set[str] | None, tables: Tables = None) -> None:
    """Install the guards for the current schema.

    Args:
        checked: the guards that existing rows are known to satisfy; None for all.
        tables: the tables whose definition may have changed.

    Raises:
        sqlite3.IntegrityError: an existing row violates another guard.
    """
    obsolete = installed_guards(run, tables)
    for guard in _guards(run, tables):
        for event in guard.events:
            definition = (
                f"{event} ON main.{guard.table} WHEN {guard.new_row} "
                f"BEGIN SELECT RAISE(ABORT, {literal(guard.message)}); END"
            )
            name = guard.prefix + hashlib.sha256(definition.encode()).hexdigest()[:24]
            if name not in obsolete:
                run(f"CREATE TEMP TRIGGER {name} {definition}")
            obsolete.discard(name)
        if (
            checked is not None
            and guard.existing_row
            and name not in checked
            and run(f"SELECT 1 FROM {guard.table} WHERE {guard.existing_row} LIMIT 1")
        ):
            raise sqlite3.IntegrityError(guard.message)
    remove_guards(run, obsolete)


def _among(column: str, names: Tables) -> str:
    if names is None:
        return "1"
    return f"{column} COLLATE NOCASE IN ({', '.join(map(literal, names))})"


def _guards(run: Run, tables: Tables) -> Iterator[_Guard]:
    definitions: dict[str, list[str]] = {}
    for table, sql in run(
        "SELECT tbl_name, sql FROM sqlite_master WHERE type IN ('table', 'index') AND sql NOT NULL "
        f"AND {_among('tbl_name', tables)}"
    ):
        definitions.setdefault(table, []).append(sql)
    arguments = [""] if tables is None else [f"({quoted(name)})" for name in definitions]
    listed = [row for each in arguments for row in run(f"PRAGMA main.table_list{each}")]
    for _, name, kind, _, without_rowid, *_ in sorted(listed):
        if kind == "shadow" and name.endswith(SHADOWS_WITH_ROWIDS) and not without_rowid:
            yield _exhaustion_guard(name, "_rowid_", f"{quoted(name)} WHERE _rowid_")
        elif kind == "table" and not name.startswith(("sqlite_", RESERVED_PREFIX)):
            yield from _table_guards(run, name, definitions[name], without_rowid)


def _table_guards(
    run: Run, name: str, definitions: list[str], without_rowid: bool
) -> Iterator[_Guard]:
    table, events = quoted(name), ("AFTER INSERT", "AFTER UPDATE")
    columns = [column[1] for column in run(f"PRAGMA main.table_xinfo({table})")]
    if not without_rowid and (rowid := rowid_name(columns)):
        condition = f"{rowid} = {ROWID_MAX}"
        yield _Guard(_ROWID_GUARD, table, events, f"new.{condition}", condition, ROWID_REFUSAL)
        if any("autoincrement" in words_of(sql) for sql in definitions):
            used = f"sqlite_sequence WHERE name = {literal(name)} AND seq"
            yield _exhaustion_guard(name, rowid, used)
    if condition := " OR ".join(
        f"{READS_CLOCK}('{function}'{', ' + arguments if arguments.strip(' *') else ''})"
        for sql in definitions
        for function, arguments in calls_in(sql, TIME_FUNCTIONS)
    ):
        row = ", ".join(f"new.{column} AS {column}" for column in map(quoted, columns))
        new_row = f"(SELECT {condition} FROM (SELECT {row}) AS {table})"
        yield _Guard(_CLOCK_GUARD, table, events, new_row, condition, _CLOCK_REFUSAL)


def _exhaustion_guard(name: str, rowid: str, used: str) -> _Guard:
    """Before an insert, the rowid that SQLite has yet to choose reads as -1."""
    new_row = f"new.{rowid} = -1 AND EXISTS (SELECT 1 FROM main.{used} = {ROWID_MAX})"
    message = f"{name} has no rowid left, because {ROWID_MAX} was used: give the row a rowid"
    return _Guard(_ROWID_GUARD, quoted(name), ("BEFORE INSERT",), new_row, "", message)


def check_sequences(run: Run) -> None:
    """Raise ``sqlite3.IntegrityError`` if AUTOINCREMENT was set to the largest rowid."""
    if run("PRAGMA main.table_info(sqlite_sequence)") and run(
        f"SELECT 1 FROM sqlite_sequence WHERE CAST(seq AS INT) = {ROWID_MAX}"
    ):
        raise sqlite3.IntegrityError(ROWID_REFUSAL)
