"""Keeps a migration script from losing rows through foreign keys.

SQLite can change most properties of a column only by a *rebuild*: create a new table, copy the
rows, drop the old table, and rename the new one. While foreign keys are enforced, ``DROP TABLE``
first deletes all rows, and so runs the ``ON DELETE`` actions of the *child* tables, which refer to
it. The script succeeds, no constraint is violated, and the children's rows are gone.

So a script either turns foreign keys off, as SQLite's manual advises, or it cannot drop a table if
that would change other rows. In the first case nothing enforces the keys, so the script is judged
by its result. Rejecting every violation would not do: an imported database can have some from the
start, and could then never be migrated.

These verdicts are results of logged commands. They must depend only on the script and the content
of the database, and a correction needs a new entry in ``behaviours``.
"""

from __future__ import annotations

import contextlib
import re
import sqlite3
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from statemachines.sqlite.pragmas import is_on, parse_pragma
from statemachines.sqlite.store.errors import is_statement_error
from statemachines.sqlite.store.tables import Run
from statemachines.sqlite.syntax import (
    DML,
    first_word,
    main_verb,
    quoted,
    statements_of,
    tokens_of,
    unquoted,
    words_of,
)

_BEGIN_OR_COMMIT: Final = re.compile(
    r"(?:begin(?: deferred| immediate| exclusive)?|commit|end)(?: transaction(?: \S+)?)?(?: ;)?"
)
_DROP_TABLE: Final = re.compile(
    r"drop\0table\0(?:if\0exists\0)?(?:\W?main\W?\0\.\0)?(.+?)(?:\0;)?", re.IGNORECASE | re.DOTALL
)
"""A name without quotes is several tokens if it has combining marks, as in Hindi or Thai."""
_CHANGING_ACTIONS: Final = ("CASCADE", "SET NULL", "SET DEFAULT")


class _Key(NamedTuple):
    """A foreign key. ``parent_columns`` is empty if it refers to the parent's primary key."""

    child: str
    number: int
    parent: str
    actions: dict[str, str]
    """What happens on "delete" and on "update" of a parent row."""
    columns: list[str]
    parent_columns: list[str]

    def rows(self) -> str:
        """Return the FROM and WHERE clauses for the rows, named ``c``, that refer to something."""
        is_set = " AND ".join(f"c.{quoted(column)} NOT NULL" for column in self.columns)
        return f"FROM {quoted(self.child)} c WHERE {is_set}"


def _tables(run: Run) -> list[str]:
    rows = run("SELECT name FROM sqlite_master WHERE type = 'table' AND rootpage ORDER BY name")
    return [name for (name,) in rows]


def _keys(run: Run, child: str) -> list[_Key]:
    keys: dict[int, _Key] = {}
    for number, _, parent, column, parent_column, on_update, on_delete, _ in run(
        f"PRAGMA main.foreign_key_list({quoted(child)})"
    ):
        actions = {"delete": on_delete, "update": on_update}
        key = keys.setdefault(number, _Key(child, number, parent, actions, [], []))
        key.columns.append(column)
        if parent_column is not None:
            key.parent_columns.append(parent_column)
    return list(keys.values())


# -- Scripts that turn foreign keys off --------------------------------------------------------


def turns_keys_off(script: str) -> bool:
    """Return whether a script says ``PRAGMA foreign_keys = OFF`` anywhere."""
    with contextlib.suppress(ValueError):  # a null character, which fails the script when it runs
        return False in map(_assigned_setting, statements_of(script))
    return False


def _assigned_setting(statement: str) -> bool | None:
    name, value = parse_pragma(statement)
    return is_on(value) if name == "foreign_keys" and value is not None else None


def check_order(statements: Sequence[str], *, are_keys_on: bool) -> None:
    """Raise ``sqlite3.NotSupportedError`` if a script changes rows where it has foreign keys on.

    Such a statement may rely on an action, which would not run, and the result need not show that.
    If it deletes a parent, and the next insert gets the same rowid, the children get a new parent.
    """
    for statement in statements:
        if (setting := _assigned_setting(statement)) is not None:
            are_keys_on = setting
        elif are_keys_on and (verb := main_verb(statement)) in DML:
            raise sqlite3.NotSupportedError(
                f"foreign keys are off for the whole script, but this {verb.upper()} comes where "
                "the script has them on. Move the pragmas to include it, or move it to "
                "a script of its own if it needs ON DELETE or ON UPDATE actions"
            )


def is_done_by_member(statement: str) -> bool:
    """Return whether a step of SQLite's recipe sets the pragma, or begins or commits.

    The member does these once, around the whole script.
    """
    if first_word(statement) in ("begin", "commit", "end"):
        return bool(_BEGIN_OR_COMMIT.fullmatch(" ".join(words_of(statement))))
    return parse_pragma(statement)[0] == "foreign_keys"


class Violations:
    """The rows that refer to a missing row, and the keys that SQLite cannot check at all.

    A rebuild changes rowids, the order of keys and the types of values. So a violation is known by
    its two tables and the text of the missing key.
    """

    def __init__(self, run: Run) -> None:
        tables = _tables(run)
        self._tables = {table.lower() for table in tables}
        self._found = [each for table in tables for each in _violations(run, table)]

    def check_none_added(self, before: Violations) -> None:
        """Raise ``sqlite3.IntegrityError`` for a violation that ``before`` does not have."""
        kept = self._tables & before._tables

        def identity(child: str, parent: str, values: Any) -> Any:
            # A table that exists on only one side may have been renamed.
            return *(it.lower() if it.lower() in kept else None for it in (child, parent)), values

        allowed = Counter[Any]()
        for child, parent, values, count in before._found:
            allowed[identity(child, parent, values)] += count
        for child, parent, values, count in self._found:
            allowed[identity(child, parent, values)] -= count
            if allowed[identity(child, parent, values)] >= 0:
                continue
            if values is None:
                raise sqlite3.IntegrityError(
                    f"foreign key mismatch: the script leaves {child} with a foreign key to "
                    "columns that are missing or not unique. Keep their PRIMARY KEY or UNIQUE"
                )
            if parent.lower() not in self._tables:
                raise sqlite3.IntegrityError(
                    f"FOREIGN KEY constraint failed: the script leaves rows of {child} that refer "
                    f"to {parent}, which does not exist. Foreign keys follow a renamed table, so "
                    "to rebuild one, copy it under a new name, drop it, and then rename the copy"
                )
            raise sqlite3.IntegrityError(
                f"FOREIGN KEY constraint failed: the script leaves rows of {child} that refer to "
                f"missing rows of {parent}. ON DELETE and ON UPDATE actions do not run while "
                "foreign keys are off, so change or delete those rows in the script"
            )


def _violations(run: Run, child: str) -> Iterator[tuple[str, str, Any, int]]:
    """Yield the two tables, the missing key and its number of rows. A mismatch has the key None."""
    keys = _keys(run, child)
    try:
        rows = run(f"PRAGMA main.foreign_key_check({quoted(child)})") if keys else []
    except sqlite3.Error as error:
        if error.__cause__ or not is_statement_error(error):  # the cause is a collation's exception
            raise
        yield child, "", None, 1
        return
    violated = {number for *_, number in rows}
    # SQLite identifies a row by its rowid, which not all tables have, so the keys are read anew.
    for key in (each for each in keys if each.number in violated):
        source = key.rows()
        if described := run(f"PRAGMA main.table_info({quoted(key.parent)})"):
            primary = [name for _, name in sorted((it[5], it[1]) for it in described if it[5])]
            # With the plus sign, the parent's column decides how values compare, as in SQLite.
            matches = " AND ".join(
                f"p.{quoted(theirs)} = +c.{quoted(own)}"
                for own, theirs in zip(key.columns, key.parent_columns or primary, strict=True)
            )
            source += f" AND NOT EXISTS (SELECT 1 FROM {quoted(key.parent)} p WHERE {matches})"
        texts = " || ',' || ".join(f"hex(c.{quoted(column)})" for column in key.columns)
        for values, count in run(f"SELECT {texts}, count(*) {source} GROUP BY 1 ORDER BY 1"):
            yield child, key.parent, values, count


# -- Scripts that enforce foreign keys ---------------------------------------------------------


def check_drop(run: Run, statements: Sequence[str], position: int) -> None:
    """Raise ``sqlite3.IntegrityError`` if a statement drops a table, and so changes other rows.

    A script may drop a parent and then its child. That loses nothing, provided that the script does
    not read the child in between, and that no trigger or further child passes the change on. The
    triggers of the dropped table run too, if its rows refer to each other.
    """
    table = _dropped_table(statements[position])
    if table is None or not _definitions(run, "type = 'table' AND rootpage AND name", table):
        return
    if not run(f"SELECT 1 FROM {quoted(table)} LIMIT 1"):
        return
    keys = [key for child in _tables(run) for key in _keys(run, child)]
    changes = [(table.lower(), "delete")]
    for parent, cause in changes:
        for key in keys:
            child, action = key.child.lower(), key.actions[cause]
            if key.parent.lower() != parent or action not in _CHANGING_ACTIONS:
                continue
            if not run(f"SELECT 1 {key.rows()} LIMIT 1"):
                continue
            event = cause if action == "CASCADE" else "update"
            is_dropped = child == table.lower() or _drops_next(statements, position, child)
            if not is_dropped or _has_trigger(run, key.child, event):
                effect = "and run its triggers " if is_dropped else ""
                raise sqlite3.IntegrityError(
                    f"dropping {table} would change the rows of {key.child} {effect}(ON "
                    f"{cause.upper()} {action}). To keep them, begin the script with PRAGMA "
                    f"foreign_keys = OFF. To change them, first run DELETE FROM {table}"
                )
            if (child, event) not in changes:
                changes.append((child, event))


def _dropped_table(statement: str) -> str | None:
    """Return the name as it is spelled, or None for another statement."""
    if first_word(statement) != "drop":
        return None
    match = _DROP_TABLE.fullmatch("\0".join(tokens_of(statement)))
    return unquoted(match[1].replace("\0", "")) if match else None


def _definitions(run: Run, condition: str, name: str) -> list[str]:
    rows = run(f"SELECT sql FROM sqlite_master WHERE {condition} = ? COLLATE NOCASE", [name])
    return [sql for (sql,) in rows]


def _has_trigger(run: Run, table: str, event: str) -> bool:
    return any(
        next(word for word in words_of(sql) if word in ("delete", "insert", "update")) == event
        for sql in _definitions(run, "type = 'trigger' AND tbl_name", table)
    )


def _drops_next(statements: Sequence[str], position: int, table: str) -> bool:
    """Return whether only schema changes to other tables precede the script's drop of a table."""
    for statement in statements[position + 1 :]:
        if (_dropped_table(statement) or "").lower() == table:
            return True
        names = map(unquoted, words_of(statement))
        if first_word(statement) not in ("drop", "alter") or table in names:
            return False
    return False
