"""Finds inserts in which ``last_insert_rowid()`` has other values than in a plain SQLite file.

SQLite inserts each row as soon as it has computed the row, so the function returns the rowid of the
previous row. But SQLite computes all rows first if the statement reads its own table or has
RETURNING, or if the table has a trigger for inserts. Here each table with rowids has such a
trigger (see ``guards``), and the function has one value for all rows.
"""

from __future__ import annotations

from typing import Final

from statemachines.sqlite.store.tables import Run
from statemachines.sqlite.syntax import counters_in, literal, main_verb, unquoted, words_of

REFUSAL: Final = (
    "last_insert_rowid() in an INSERT of several rows would differ from sqlite3, where it changes "
    "with each row. Pass cursor.lastrowid as a parameter, or insert one row in each statement"
)
_CONSTANT: Final = "( select last_insert_rowid ( ) )"
"""SQLite computes this subquery once, when it first needs the value."""


def reads_previous_rowid(run: Run, sql: str) -> bool:
    """Return whether a row of a valid statement would read the rowid of the row before it."""
    if "last_insert_rowid" not in counters_in(sql) or main_verb(sql) not in ("insert", "replace"):
        return False
    words = list(words_of(sql))
    if "returning" in words or "last_insert_rowid" not in counters_in(_after_first_row(words)):
        return False
    at = words.index("into") + 1
    table = unquoted(words[at + 2] if words[at + 1] == "." else words[at])
    sources = [words[at + 1] for at, word in enumerate(words) if word in ("from", "join", ",")]
    if "from" in words and table in map(unquoted, sources):
        return False
    listed = run(f"PRAGMA main.table_list({literal(table)})")
    if any(kind != "table" or without_rowid for _, _, kind, _, without_rowid, *_ in listed):
        return False
    triggers = run(
        "SELECT sql FROM sqlite_master "
        f"WHERE type = 'trigger' AND tbl_name = {literal(table)} COLLATE NOCASE"
    )
    return not any("insert on" in " ".join(words_of(trigger)) for (trigger,) in triggers)


def _after_first_row(words: list[str]) -> str:
    """Return the part of an insert that SQLite may compute after it has inserted a row."""
    depth = 0
    has_values = False
    for at, word in enumerate(words):
        depth += (word == "(") - (word == ")")
        if depth == 0 and word in ("select", "with"):
            break
        if depth == 0 and has_values:
            return " ".join(words[at:])
        has_values |= depth == 0 and word == "values"
    text = " ".join(words)
    return text if "union" in words or "values" in words else text.replace(_CONSTANT, "")
