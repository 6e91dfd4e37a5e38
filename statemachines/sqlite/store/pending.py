"""The file for batches that have changed only the leases, while a transaction is open.

SQLite has one writer, so such batches cannot be stored in the database until the open transaction
has ended. The file applies only while the database is at the position that the file names.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from consensus import Position
from consensus.plugins import sync_directory, sync_file
from consensus.runtime.system.files import create_private, replace_file
from statemachines.sqlite.store.leases import Place, Queue

FORMAT: Final = 1


class Batch(NamedTuple):
    position: Position
    outcomes: bytes


def path_beside(database: Path) -> Path:
    return database.with_name(f"{database.name}-pending")


def write(path: Path, stored_index: int, batches: Sequence[Batch], queue: Queue) -> None:
    """Replace the file atomically."""
    content = {
        "format": FORMAT,
        "stored_index": stored_index,
        "batches": [[at.index, at.term, at.clock_ms, data.decode()] for at, data in batches],
        "leases": queue,
    }
    part = path.with_name(f"{path.name}.part")
    with create_private(part) as file:
        file.write(json.dumps(content).encode())
        file.flush()
        sync_file(file.fileno())
    replace_file(part, path)
    sync_directory(path.parent)


def read(path: Path, stored_index: int) -> tuple[list[Batch], Queue] | None:
    """Return the batches that follow ``stored_index``, and the leases after them.

    An unreadable file counts as missing. The member then finds that its database is behind its
    checkpoint, and catches up from the log or from another member.
    """
    try:
        content = json.loads(path.read_bytes())
        if (content["format"], content["stored_index"]) != (FORMAT, stored_index):
            return None
        batches = [Batch(Position(*at), data.encode()) for *at, data in content["batches"]]
        return batches, tuple(Place(*each) for each in content["leases"])
    except FileNotFoundError, ValueError, KeyError, TypeError:
        return None
