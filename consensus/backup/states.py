"""Reads a machine's snapshot as Python values, without the machine's classes."""

from __future__ import annotations

import contextlib
import functools
import json
import sqlite3
import tempfile
from pathlib import Path
from typing import Any

import attrs

from consensus.backup.show import SQLITE_MAGIC
from consensus.codec.columns import contents_of
from consensus.codec.kinds.conversions import CONVERSIONS
from consensus.codec.kinds.levels import TRAILERS
from consensus.services.snapshots import machine_states

_BUILT_IN = {kind.__name__: conversion.value_of for kind, conversion in CONVERSIONS.items()}


@attrs.frozen(repr=False)
class Instance:
    """An object of a user's class. ``content`` is its attributes by name, or its value."""

    class_name: str
    content: Any = attrs.field(eq=repr)

    def __repr__(self) -> str:
        if not isinstance(self.content, dict):
            return f"{self.class_name}({self.content!r})"
        fields = ", ".join(f"{name}={value!r}" for name, value in self.content.items())
        return f"{self.class_name}({fields})"


def read_state(snapshot: bytes) -> Any:
    """Return the state of the only machine, or an ``Instance`` that has each machine's state.

    A state that is not JSON, JSON lines or an SQLite file remains bytes.
    """
    try:
        states = {name: _read(b"".join(chunks)) for name, chunks in machine_states([snapshot])}
    except ValueError:
        return snapshot
    return next(iter(states.values())) if len(states) == 1 else Instance("", states)


def _read(data: bytes) -> Any:
    if data.startswith(SQLITE_MAGIC):
        with contextlib.suppress(sqlite3.Error), tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "state.db")
            path.write_bytes(data)
            with contextlib.closing(sqlite3.Connection(path)) as database:
                return _read_tables(database)
    loads = functools.partial(json.loads, object_pairs_hook=functools.partial(_object_of, {}))
    text = data
    for trailer in TRAILERS:
        text = text.removesuffix(trailer.encode())
    with contextlib.suppress(ValueError, TypeError, LookupError, RecursionError):
        try:
            state = loads(text)
        except json.JSONDecodeError:
            state = {"lines": [loads(line) for line in text.splitlines()]}
        return Instance("", state) if isinstance(state, dict) else state
    return data


def _read_tables(database: sqlite3.Connection) -> Instance:
    """Return the user's tables; each has its rows by primary key, or else by their number."""
    database.row_factory = sqlite3.Row
    tables: dict[str, dict[Any, Instance]] = {}
    query = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT GLOB '*raftyard_*'"
    for (name,) in database.execute(query).fetchall():
        query = "SELECT name FROM pragma_table_info(?) WHERE pk ORDER BY pk"
        columns = [column for (column,) in database.execute(query, (name,))]
        quoted = name.replace('"', '""')
        rows = tables[name] = {}
        for number, row in enumerate(database.execute(f'SELECT * FROM "{quoted}"')):
            key = tuple(row[column] for column in columns) or (number,)
            rows[key if len(key) > 1 else key[0]] = Instance("Row", dict(row))
    return Instance("", tables)


def _object_of(shared: dict[int, Any], pairs: list[tuple[str, Any]]) -> Any:
    if [key for key, _ in pairs] != ["$", "$"]:
        return dict(pairs)
    (_, tag), (_, content) = pairs
    family, _, name = tag.partition(" ")
    match family:
        case "shared":
            shared[int(name)] = content
            return content
        case "ref":
            return shared[content]
        case "empty":
            return shared.setdefault(int(name), Instance("outer object", int(name)))
        case "joined":
            return [item for part in content for item in part]
        case "columns":
            return [
                _object_of(shared, [("$", name), ("$", row)]) for _, row in contents_of(content)
            ]
        case "rows":  # a group of the pairs of a table
            return tuple(content)
        case "graph":
            return json.loads(content[1], object_pairs_hook=functools.partial(_object_of, {}))
        case "table":
            groups = [part if type(part) is tuple else [part] for part in content]
            return dict(pair for group in groups for pair in group)
        case "factory" | "defaultdict":
            return content[1]
    with contextlib.suppress(KeyError, TypeError):
        return _BUILT_IN[tag](content)
    return Instance(name or tag, content)
