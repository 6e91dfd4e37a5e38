"""The package's own tables in the user's database."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Final

from consensus import Position
from statemachines.sqlite.store.leases import Place, Queue

BATCHES: Final = "_raftyard_batches"
"""The position and outcomes of recent batches. Members divide the log into different batches.

Three rows with negative indexes have other content in the column ``term``. A further table would
change the hash of the schema, which members of all releases compare.
"""
_LEASES_ROW: Final = -1
_VACUUM_ROW: Final = -2
_INDEX_VERSIONS_ROW: Final = -3
MIGRATIONS: Final = "_raftyard_migrations"

Run = Callable[..., list[Any]]
"""Runs a statement with optional parameters, and returns its rows."""


def create_tables(run: Run) -> None:
    run(
        f"CREATE TABLE IF NOT EXISTS {BATCHES} (last_index INTEGER PRIMARY KEY, term, "
        f"clock_ms, outcomes)"
    )
    run(f"CREATE TABLE IF NOT EXISTS {MIGRATIONS} (number INTEGER PRIMARY KEY, script)")


def read_position(run: Run) -> Position:
    rows = run(
        f"SELECT last_index, term, clock_ms FROM {BATCHES} WHERE last_index >= 0 "
        "ORDER BY last_index DESC LIMIT 1"
    )
    return Position(*rows[0]) if rows else Position()


def add_batch(run: Run, position: Position, outcomes: bytes | None) -> None:
    run(
        f"REPLACE INTO {BATCHES} VALUES (?, ?, ?, ?)",
        (position.index, position.term, position.clock_ms, outcomes),
    )


def delete_batches(run: Run, up_to_index: int = 2**63 - 1) -> None:
    run(f"DELETE FROM {BATCHES} WHERE last_index BETWEEN 0 AND ?", (up_to_index,))


def read_leases(run: Run) -> Queue:
    rows = run(f"SELECT term FROM {BATCHES} WHERE last_index = {_LEASES_ROW}")
    return tuple(Place(*lease) for (text,) in rows for lease in json.loads(text))


def write_leases(run: Run, queue: Queue) -> None:
    _write_row(run, _LEASES_ROW, json.dumps(queue) if queue else None)


def is_vacuum_due(run: Run) -> bool:
    return bool(run(f"SELECT 1 FROM {BATCHES} WHERE last_index = {_VACUUM_ROW}"))


def mark_vacuum(run: Run, *, is_due: bool) -> None:
    _write_row(run, _VACUUM_ROW, "vacuum" if is_due else None)


def read_index_versions(run: Run) -> str | None:
    """Return the versions of SQLite and Python that have computed the indexes, if known."""
    rows = run(f"SELECT term FROM {BATCHES} WHERE last_index = {_INDEX_VERSIONS_ROW}")
    return rows[0][0] if rows else None


def write_index_versions(run: Run, versions: str | None) -> None:
    _write_row(run, _INDEX_VERSIONS_ROW, versions)


def _write_row(run: Run, index: int, text: str | None) -> None:
    if text is None:
        run(f"DELETE FROM {BATCHES} WHERE last_index = ?", (index,))
    else:
        run(f"REPLACE INTO {BATCHES} (last_index, term) VALUES (?, ?)", (index, text))


def read_migrations(run: Run) -> list[str]:
    return [script for (script,) in run(f"SELECT script FROM {MIGRATIONS} ORDER BY number")]


def add_migration(run: Run, script: str) -> None:
    run(f"INSERT INTO {MIGRATIONS} (script) VALUES (?)", (script,))
