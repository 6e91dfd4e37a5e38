"""Temporary triggers that refuse two kinds of rows.

- A row with the largest rowid. Afterwards SQLite would choose rowids at random, or report a full
  disk on all members.
- A row for which an index, a generated column or a CHECK would read the clock. SQLite refuses that
  itself, but not for replaced time functions; the index would no longer match its table.
"""

from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Callable, Iterator
from typing import Any, Final

from statemachines.sqlite.functions import TIME_FUNCTIONS
from statemachines.sqlite.rules import RESERVED_PREFIX
from statemachines.sqlite.syntax import calls_in, quoted

ROWID_MAX: Final = 2**63 - 1
ROWID_REFUSAL: Final = f"the rowid {ROWID_MAX} is not allowed: later rowids would be random"
READS_CLOCK: Final = f"{RESERVED_PREFIX}_reads_clock"

_CLOCK_REFUSAL: Final = (
    "non-deterministic use of the current time in an index, generated column or CHECK constraint"
)
_ROWID_GUARD: Final = f"{RESERVED_PREFIX}_rowid_"
_CLOCK_GUARD: Final = f"{RESERVED_PREFIX}_clock_"

Run = Callable[[str], list[Any]]


def rowid_name(columns: list[str]) -> str | None:
    """Return a name of the rowid that no column hides."""
    taken = {column.lower() for column in columns}
    return next((name for name in ("_rowid_", "rowid", "oid") if name not in taken), None)


def installed_guards(run: Run) -> set[str]:
    """Return the names of all guards."""
    return {name for (name,) in run("SELECT name FROM sqlite_temp_master WHERE type = 'trigger'")}


def remove_clock_guards(run: Run) -> None:
    """Remove the guards that name columns, which ALTER TABLE could not drop otherwise."""
    for name in installed_guards(run):
        if name.startswith(_CLOCK_GUARD):
            run(f"DROP TRIGGER temp.{name}")


def update_guards(run: Run, checked: set[str] | None) -> None:
    """Install the guards for the current schema.

    Args:
        checked: the guards that existing rows are known to satisfy; None for all.

    Raises:
        sqlite3.IntegrityError: an existing row violates another guard.
    """
    obsolete = installed_guards(run)
    for prefix, table, condition, row, message in _guards(run):
        for event in "INSERT", "UPDATE":
            definition = (
                f"AFTER {event} ON main.{table} WHEN {row} "
                f"BEGIN SELECT RAISE(ABORT, '{message}'); END"
            )
            name = prefix + hashlib.sha256(definition.encode()).hexdigest()[:24]
            if name not in obsolete:
                run(f"CREATE TEMP TRIGGER {name} {definition}")
            obsolete.discard(name)
        if (
            checked is not None
            and name not in checked
            and run(f"SELECT 1 FROM {table} WHERE {condition} LIMIT 1")
        ):
            raise sqlite3.IntegrityError(message)
    for name in obsolete:
        run(f"DROP TRIGGER temp.{name}")


def _guards(run: Run) -> Iterator[tuple[str, str, str, str, str]]:
    """Yield a prefix, a table, conditions for its rows and for a new row, and a message."""
    definitions: dict[str, list[str]] = {}
    for table, sql in run(
        "SELECT tbl_name, sql FROM sqlite_master WHERE type IN ('table', 'index') AND sql NOT NULL"
    ):
        definitions.setdefault(table, []).append(sql)
    for _, name, kind, _, without_rowid, *_ in sorted(run("PRAGMA main.table_list")):
        if kind != "table" or name.startswith(("sqlite_", RESERVED_PREFIX)):
            continue
        table = quoted(name)
        columns = [column[1] for column in run(f"PRAGMA main.table_xinfo({table})")]
        if not without_rowid and (rowid := rowid_name(columns)):
            condition = f"{rowid} = {ROWID_MAX}"
            yield _ROWID_GUARD, table, condition, f"new.{condition}", ROWID_REFUSAL
        if condition := " OR ".join(
            f"{READS_CLOCK}('{function}'{', ' + arguments if arguments.strip(' *') else ''})"
            for sql in definitions[name]
            for function, arguments in calls_in(sql, TIME_FUNCTIONS)
        ):
            row = ", ".join(f"new.{column} AS {column}" for column in map(quoted, columns))
            yield (
                _CLOCK_GUARD,
                table,
                condition,
                f"(SELECT {condition} FROM (SELECT {row}) AS {table})",
                _CLOCK_REFUSAL,
            )


def check_sequences(run: Run) -> None:
    """Raise ``sqlite3.IntegrityError`` if AUTOINCREMENT was set to the largest rowid."""
    if run("SELECT 1 FROM sqlite_master WHERE name = 'sqlite_sequence'") and run(
        f"SELECT 1 FROM sqlite_sequence WHERE CAST(seq AS INT) = {ROWID_MAX}"
    ):
        raise sqlite3.IntegrityError(ROWID_REFUSAL)
