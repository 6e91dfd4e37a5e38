"""The package's own tables in the user's database."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from consensus import Position

BATCHES: Final = "_raftyard_batches"
"""The position and outcomes of recent batches. Members divide the log into different batches."""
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
    rows = run(f"SELECT last_index, term, clock_ms FROM {BATCHES} ORDER BY last_index DESC LIMIT 1")
    return Position(*rows[0]) if rows else Position()


def add_batch(run: Run, position: Position, outcomes: bytes | None) -> None:
    run(
        f"REPLACE INTO {BATCHES} VALUES (?, ?, ?, ?)",
        (position.index, position.term, position.clock_ms, outcomes),
    )


def delete_batches(run: Run, up_to_index: int = 2**63 - 1) -> None:
    run(f"DELETE FROM {BATCHES} WHERE last_index <= ?", (up_to_index,))


def read_migrations(run: Run) -> list[str]:
    return [script for (script,) in run(f"SELECT script FROM {MIGRATIONS} ORDER BY number")]


def add_migration(run: Run, script: str) -> None:
    run(f"INSERT INTO {MIGRATIONS} (script) VALUES (?)", (script,))
