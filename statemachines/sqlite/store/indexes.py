"""Rebuilds the indexes whose definition has changed its meaning.

An index on an expression or a generated column stores computed values, and a partial index stores
the rows that met its condition. SQLite assumes that computing them again gives the same results.
If it does not, a query that uses the index misses rows, and a later change of such a row can
report a damaged database. There are two ways in which the results change.

A new column can change a definition, because SQLite reads ``"state"`` as text while the table has
no column of that name. All members rebuild such indexes within the command that adds the column.

And another version of SQLite or Python can compute other values: ``round(2.675, 2)`` is 2.68 in
SQLite 3.40 and 2.67 in 3.54. That is not a command, because members change their versions at
different times, and a backup or a snapshot may come from any version. So the file records which
versions have computed its indexes, and a member rebuilds them before it uses a file with another
record or none. The invariant is that *an index matches its table as this process computes it*.
Neither the indexes nor the record are in the hashes that members compare.
"""

from __future__ import annotations

import logging
import sqlite3
import sysconfig
from collections.abc import Iterator
from typing import Final

from consensus.errors import StorageError, UncertainError
from statemachines.sqlite.store import tables
from statemachines.sqlite.store.errors import is_statement_error
from statemachines.sqlite.store.session import StoreSession
from statemachines.sqlite.store.tables import Run
from statemachines.sqlite.syntax import names_in, quoted

log = logging.getLogger(__name__)

VERSIONS: Final = f"SQLite {sqlite3.sqlite_version}, Python {sysconfig.get_python_version()}"
"""Python counts because a machine's functions and collations can change with it."""
_EXPRESSION: Final = -2
"""The number that ``PRAGMA index_xinfo`` has in place of a column's."""
_ROWID: Final = -1
_BUILT_IN_COLLATIONS: Final = frozenset(["BINARY", "NOCASE", "RTRIM"])
_VIRTUAL: Final = 2
"""Marks a generated column that is not stored, in ``PRAGMA table_xinfo``."""

Definitions = dict[str, str]
"""The statements that create the tables, by name."""


def table_definitions(run: Run) -> Definitions:
    return dict(run("SELECT name, sql FROM sqlite_master WHERE type = 'table' AND rootpage"))


def rebuild_affected_indexes(run: Run, before: Definitions) -> None:
    """Rebuild the indexes of a table whose last column was already named before ALTER TABLE."""
    for table, definition in table_definitions(run).items():
        old = before.get(table, definition)
        if len(definition) <= len(old):
            continue
        column = run(f"PRAGMA main.table_xinfo({quoted(table)})")[-1][1].lower()
        indexes = run(
            "SELECT sql FROM sqlite_master WHERE type = 'index' AND tbl_name = ?", [table]
        )
        if any(column in names_in(sql or "") for (sql,) in [(old,), *indexes]):
            run(f"REINDEX main.{quoted(table)}")


def rebuild_for_these_versions(writer: StoreSession) -> None:
    """Rebuild the computed indexes, unless these versions have. No transaction may be open.

    The record is missing until the last index is done, so a failure or a crash repeats the work.
    """
    run = writer.run
    if tables.read_index_versions(run) == VERSIONS:
        return
    tables.write_index_versions(run, None)
    rebuilt = [_rebuild(writer, index) for index in _computed_indexes(run)]
    if all(rebuilt):
        tables.write_index_versions(run, VERSIONS)


def _computed_indexes(run: Run) -> Iterator[str]:
    for table in map(quoted, table_definitions(run)):
        columns = run(f"PRAGMA main.table_xinfo({table})")
        computed = {_EXPRESSION, *(number for number, *_, kind in columns if kind == _VIRTUAL)}
        for _, index, _, origin, is_partial in run(f"PRAGMA main.index_list({table})"):
            parts = run(f"PRAGMA main.index_xinfo({quoted(index)})")
            numbers = {number for _, number, *_ in parts}
            collations = {collation.upper() for *_, collation, _ in parts} - _BUILT_IN_COLLATIONS
            # The primary key of a table WITHOUT ROWID is the table, whose order is hashed.
            is_table = origin == "pk" and _ROWID not in numbers
            if is_partial or numbers & computed or (collations and not is_table):
                yield index


def _rebuild(writer: StoreSession, index: str) -> bool:
    """Return False if the rows no longer fit the index, as when a unique one now has duplicates.

    The database must open all the same, because only a command can correct the rows. But it
    must not open if only this host has failed, because other members then have another index.
    """
    # ``sqlite3`` turns the exception of a signal handler into an error of SQL. Only an error of
    # the rows occurs twice.
    if error := _try_reindex(writer, index) and _try_reindex(writer, index):
        log.error(
            "the index %r cannot be rebuilt with this SQLite and Python (%s), so queries that use "
            "it may miss rows; drop it, correct the rows, and create it again. If it belongs to a "
            "constraint, copy the correct rows to a new table instead",
            index,
            error,
        )
    return not error


def _try_reindex(writer: StoreSession, index: str) -> str:
    """Raise an error of this host. Of any other, return the class, as its text may quote a row."""
    writer.failure = None
    writer.run("BEGIN")  # SQLite finishes the statement even if a collation has raised
    try:
        writer.run_unwatched(f"REINDEX main.{quoted(index)}")
    except Exception as error:
        if writer.in_transaction:
            writer.run("ROLLBACK")
        if isinstance(failure := writer.failure, StorageError | UncertainError):  # of a callback
            raise StorageError(str(failure)) from failure.__cause__
        is_of_file = isinstance(error, sqlite3.Error) and not is_statement_error(error)
        if is_of_file or isinstance(error, MemoryError | StorageError):
            raise
        return type(error.__cause__ or error).__name__
    writer.run("COMMIT")
    return ""
