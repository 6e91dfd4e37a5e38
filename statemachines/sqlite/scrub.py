"""Scrubs the database in a backup. It is an entry point of ``raftyard.scrubbers``."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

from consensus.errors import ConfigError, StorageError
from statemachines.sqlite.machine import SqliteMachine
from statemachines.sqlite.store.directory import MAGIC
from statemachines.sqlite.store.session import SessionSettings, connect
from statemachines.sqlite.store.tables import BATCHES
from statemachines.sqlite.syntax import module_of, quoted


def scrub_database(path: Path, machine: object, scrub_attributes: object) -> list[str] | None:
    """Rewrite a database with only its present rows; return None for another state."""
    with path.open("rb") as file:
        if file.read(len(MAGIC)) != MAGIC:
            return None
    copy = path.with_suffix(".copy")
    opener = SessionSettings(machine).connect if isinstance(machine, SqliteMachine) else connect
    try:
        with closing(opener(path)) as database:
            database.execute("PRAGMA synchronous = OFF")
            database.execute("PRAGMA trusted_schema = ON")
            _delete_derived_data(database)
            database.execute("VACUUM INTO ?", [str(copy.absolute())])  # it keeps all rowids
    except sqlite3.Error as error:
        if machine is None and ("function" in str(error) or "collation" in str(error)):
            raise ConfigError(
                f"the schema needs the machine's definitions ({error}): pass --machine "
                "MODULE:MACHINE for each machine of the group"
            ) from None
        raise StorageError(f"cannot rewrite a copy of the database: {error}") from None
    copy.replace(path)
    return ["deleted rows in the pages and indexes"]


def _delete_derived_data(database: sqlite3.Connection) -> None:
    """Delete the copies of former rows that are in tables, and so would outlast a VACUUM."""
    tables = database.execute("SELECT name, sql FROM sqlite_master WHERE type = 'table'").fetchall()
    for name, sql in tables:
        table = quoted(name)
        module = module_of(sql)
        if name == BATCHES:  # results and events of recent commands
            database.execute(f"UPDATE {table} SET outcomes = NULL")
        elif name in ("sqlite_stat3", "sqlite_stat4"):  # samples of indexed values
            database.execute(f"DELETE FROM {table}")
        elif module in ("fts3", "fts4", "fts5"):  # a deletion only adds a mark to the index
            database.execute(f"INSERT INTO {table} ({table}) VALUES ('optimize')")
        elif module in ("rtree", "rtree_i32", "geopoly"):
            _clear_unused_cells(database, name, module)


def _clear_unused_cells(database: sqlite3.Connection, name: str, module: str) -> None:
    """Overwrite what follows the cells in each node of an R*Tree.

    A node has its depth and its number of cells in two bytes each. A cell has an ID of eight bytes,
    and four bytes for each coordinate.
    """

    def column_count(table: str) -> int:
        return len(database.execute(f"PRAGMA table_info({quoted(table)})").fetchall())

    auxiliary = column_count(f"{name}_rowid") - 2
    coordinates = 4 if module == "geopoly" else column_count(name) - auxiliary - 1

    def cleared(node: bytes) -> bytes:
        end = 4 + int.from_bytes(node[2:4]) * (8 + 4 * coordinates)
        return node[:end].ljust(len(node), b"\0")

    database.create_function("_raftyard_cleared", 1, cleared)
    database.execute(f"UPDATE {quoted(f'{name}_node')} SET data = _raftyard_cleared(data)")
