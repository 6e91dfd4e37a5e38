"""Shows the database in a backup as JSON. It is an entry point of ``raftyard.states``."""

from __future__ import annotations

import base64
import contextlib
import json
import math
import sqlite3
import tempfile
from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import Any

from consensus.errors import StorageError
from statemachines.sqlite.store.directory import MAGIC


def database_json(start: bytes, chunks: Iterable[bytes]) -> Iterable[str] | None:
    """Return ``{"tables": {name: rows}}`` for a database, and None for another state."""
    return chain(['{"tables": '], _tables(chunks), ["}"]) if start.startswith(MAGIC) else None


def _tables(chunks: Iterable[bytes]) -> Iterator[str]:
    try:
        with tempfile.TemporaryDirectory(prefix="raftyard-") as directory:
            copy = Path(directory, "database")
            with copy.open("wb") as file:
                file.writelines(chunks)
            uri = f"{copy.as_uri()}?immutable=1"
            with contextlib.closing(sqlite3.Connection(uri, uri=True)) as database:
                database.text_factory = lambda data: data.decode(errors="backslashreplace")
                found = database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")
                names = (name for (name,) in found if not name.startswith(("sqlite_", "_raftyard")))
                yield "{"
                for number, name in enumerate(sorted(names)):
                    yield f"{',' if number else ''}\n{json.dumps(name)}: "
                    yield from _rows(database, name)
                yield "\n}"
    except (OSError, sqlite3.Error) as error:
        raise StorageError(f"cannot read a temporary copy of the database: {error}") from None


def _rows(database: sqlite3.Connection, table: str) -> Iterator[str]:
    quoted = table.replace('"', '""')
    rows = database.execute(f'SELECT * FROM "{quoted}"')
    columns = [column[0] for column in rows.description]
    yield "["
    for number, row in enumerate(rows):
        yield ",\n " if number else "\n "
        yield json.dumps(dict(zip(columns, map(_value, row), strict=True)))
    yield "\n]"


def _value(value: Any) -> Any:
    if isinstance(value, bytes):
        return {"base64": base64.b64encode(value).decode()}
    return json.dumps(value) if isinstance(value, float) and not math.isfinite(value) else value
