"""Writes the state in a backup as JSON, without the classes of its machines."""

from __future__ import annotations

import base64
import contextlib
import json
from collections.abc import Iterable, Iterator
from importlib.metadata import entry_points
from itertools import chain
from pathlib import Path
from typing import Final, TextIO, cast

import attrs

from consensus.backup.file import open_backup
from consensus.backup.remnants import Remnants, described
from consensus.backup.untagged import loads_untagged
from consensus.machines.state.frames import read_sections
from consensus.services.snapshots import machine_states

STATES_GROUP: Final = "raftyard.states"
"""The group of entry points by which a package shows the snapshots of its machines.

Each is a function of a snapshot's first ``START_BYTES`` or more, and of all its chunks. It returns
the parts of a JSON text, or None, without reading a chunk, if the snapshot has another format.
"""
START_BYTES: Final = 1024
SQLITE_MAGIC: Final = b"SQLite format 3\0"


def write_backup_json(path: Path | str, output: TextIO) -> None:
    """Write a backup as JSON: its ``BackupInfo`` fields, and the states under ``machines``.

    If a state is not stored as JSON, the state machine's package converts it. For example, a
    database is written as ``{"tables": {name: rows}}``. A state that cannot be converted is written
    as ``{"base64": text}``. ``not_shown`` lists the other data in the file, such as call results
    and events.

    Raises:
        StorageError: the backup is damaged or cannot be read.
    """
    with open_backup(path) as backup:
        fields = attrs.asdict(backup.info)
        del fields["programs"]
        only_name = (fields.pop("machine") or {}).get("machine", "")
        fields["not_shown"] = _not_shown(backup.chunks(), only_name)
        states = (
            (name or only_name, state_json(each)) for name, each in machine_states(backup.chunks())
        )
        heading = ((name, [json.dumps(value)]) for name, value in fields.items())
        output.writelines(_object([*heading, ("machines", _object(states))]))
        output.write("\n")


def _not_shown(chunks: Iterable[bytes], only_name: str) -> list[str]:
    remnants = Remnants()
    databases = []
    for section in read_sections(chunks):
        if not section.is_machine:
            for _ in remnants.scrubbed(section):
                pass
        elif next(section.chunks, b"").startswith(SQLITE_MAGIC):
            name = section.name or only_name
            databases.append(f"deleted rows of {name}, unless the backup was scrubbed")
    return described(remnants.removed + remnants.kept) + databases


def _object(items: Iterable[tuple[str, Iterable[str]]]) -> Iterator[str]:
    yield "{"
    for number, (name, value) in enumerate(items):
        yield f"{',' if number else ''}\n{json.dumps(name)}: "
        yield from value
    yield "\n}"


def state_json(chunks: Iterator[bytes]) -> Iterable[str]:
    """Return the JSON text of one machine's snapshot, in parts."""
    start = b""
    while len(start) < START_BYTES and (chunk := next(chunks, None)) is not None:
        start += chunk
    chunks = chain([start], chunks)
    for entry in entry_points(group=STATES_GROUP):
        with contextlib.suppress(ImportError):  # such as a build of Python without sqlite3
            if (parts := entry.load()(start, chunks)) is not None:
                return cast(Iterable[str], parts)
    return plain_json(b"".join(chunks))


def plain_json(data: bytes) -> Iterable[str]:
    """Return the JSON text of a snapshot for which no package has a format."""
    try:
        return [json.dumps(loads_untagged(data.decode()), indent=1)]
    except ValueError, RecursionError:
        return [json.dumps({"base64": base64.b64encode(data).decode()})]
