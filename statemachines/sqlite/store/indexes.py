"""Keeps indexes valid when a new column changes the meaning of their definition.

SQLite reads ``"state"`` as text while the table has no column of that name, and does not rebuild
an index on such an expression when the column is added. A later change of a row would then report
a damaged database on all members.
"""

from __future__ import annotations

from statemachines.sqlite.store.tables import Run
from statemachines.sqlite.syntax import names_in, quoted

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
