"""Writes the state in a backup as JSON, without the classes of its machines."""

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
from typing import Any, Final, TextIO

import attrs

from consensus.errors import StorageError
from consensus.group.snapshots import machine_states
from consensus.hosting.backup import open_backup
from consensus.hosting.untagged import loads_untagged

SQLITE_MAGIC: Final = b"SQLite format 3\0"


def write_backup_json(path: Path | str, output: TextIO) -> None:
    """Write the fields of a backup's ``BackupInfo``, and the state of each of its ``machines``.

    A database is written as ``{"tables": {name: rows}}``, and a state that is not JSON as
    ``{"base64": text}``.

    Raises:
        StorageError: the backup is damaged or cannot be read.
    """
    with open_backup(path) as backup:
        fields = attrs.asdict(backup.info)
        only_name = (fields.pop("machine") or {}).get("machine", "")
        states = (
            (name or only_name, _state(each)) for name, each in machine_states(backup.chunks())
        )
        described = ((name, [json.dumps(value)]) for name, value in fields.items())
        output.writelines(_object([*described, ("machines", _object(states))]))
        output.write("\n")


def _object(items: Iterable[tuple[str, Iterable[str]]]) -> Iterator[str]:
    yield "{"
    for number, (name, value) in enumerate(items):
        yield f"{',' if number else ''}\n{json.dumps(name)}: "
        yield from value
    yield "\n}"


def _state(chunks: Iterator[bytes]) -> Iterator[str]:
    first = b""
    while len(first) < len(SQLITE_MAGIC) and (chunk := next(chunks, None)) is not None:
        first += chunk
    if first.startswith(SQLITE_MAGIC):
        yield from _database(chain([first], chunks))
        return
    data = b"".join([first, *chunks])
    try:
        yield json.dumps(loads_untagged(data.decode()), indent=1)
    except (ValueError, RecursionError):
        yield json.dumps(_value(data))


def _database(chunks: Iterable[bytes]) -> Iterator[str]:
    try:
        with tempfile.NamedTemporaryFile(prefix="raftyard-") as file:
            file.writelines(chunks)
            file.flush()
            uri = f"{Path(file.name).as_uri()}?immutable=1"
            with contextlib.closing(sqlite3.connect(uri, uri=True)) as database:
                database.text_factory = lambda data: data.decode(errors="backslashreplace")
                found = database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")
                names = sorted(
                    name for (name,) in found if not name.startswith(("sqlite_", "_raftyard"))
                )
                tables = _object((name, _rows(database, name)) for name in names)
                yield from _object([("tables", tables)])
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
