"""Reads and classifies migration scripts for the compatibility check, without opening a store."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import json
import sqlite3
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path

from statemachines.sqlite.store import tables
from statemachines.sqlite.store.directory import CHECKED_COPY, current_database
from statemachines.sqlite.syntax import statements_of, tokens_of, words_of


class Scripts:
    """See ``consensus.machines.source.scripts.Scripts``.

    Each status asks about the same scripts, which can be large, so the answers are cached.
    """

    def __init__(self, declared: Sequence[str]) -> None:
        self.declared = declared

    def applied_in_directory(self, directory: Path) -> list[str]:
        database = current_database(directory)
        return _read_applied(database) if database.exists() else []

    def applied_in_snapshot(self, chunks: Iterable[bytes], scratch: Path | None) -> list[str]:
        descriptor, name = tempfile.mkstemp(prefix=CHECKED_COPY, dir=scratch)
        try:
            with open(descriptor, "wb") as file:
                file.writelines(chunks)
            return _read_applied(Path(name))
        finally:
            Path(name).unlink(missing_ok=True)

    @staticmethod
    @functools.cache
    def digest(script: str) -> str:
        """Snapshots store the result, so it must not change."""
        return hashlib.sha256(json.dumps(tokens_of(script)).encode()).hexdigest()[:16]

    @staticmethod
    def is_edited(applied: str, declared: str) -> bool:
        # White space matters inside a literal, and at the end of a ``--`` comment.
        return applied != declared and (
            differs_visibly(applied, declared)
            or Scripts.digest(applied) != Scripts.digest(declared)
        )

    @staticmethod
    @functools.cache
    def only_adds(script: str) -> bool:
        return all(map(_only_adds, statements_of(script)))


@functools.cache
def differs_visibly(one: str, other: str) -> bool:
    """Return whether scripts differ in more than white space, which includes byte order marks."""
    return one.replace("\ufeff", " ").split() != other.replace("\ufeff", " ").split()


def _only_adds(statement: str) -> bool:
    match [word for word in words_of(statement) if word != ";"]:
        case [] | ["create", "table" | "virtual" | "view" | "index", *_]:
            return True
        case ["alter", "table", _, "add", what, *_] | [
            "alter",
            "table",
            _,
            ".",
            _,
            "add",
            what,
            *_,
        ]:
            return what not in ("constraint", "check")
    return False


def _read_applied(database: Path) -> list[str]:
    # Even a read-only connection would create a write-ahead log, and leave it behind.
    mode = "mode=ro" if Path(f"{database}-wal").exists() else "immutable=1"
    uri = f"{database.absolute().as_uri()}?{mode}"
    try:
        with contextlib.closing(sqlite3.Connection(uri, uri=True)) as connection:
            if not connection.execute(f"PRAGMA table_info({tables.MIGRATIONS})").fetchall():
                return []
            return tables.read_migrations(lambda sql: connection.execute(sql).fetchall())
    except sqlite3.Error as error:
        raise OSError(str(error)) from None
