"""Scrubs a ready-made machine in a backup. It is an entry point of ``raftyard.scrubbers``."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

from statemachines.rows_format import FORMAT_WITH_ATTRIBUTES
from statemachines.show import FIRST_LINE


def scrub_rows(
    path: Path, machine: object, scrub_attributes: Callable[[bytes], bytes]
) -> list[str] | None:
    """Scrub the attributes that a subclass has added. The rows have only present data."""
    with path.open("r+b") as file:
        if not FIRST_LINE.match(file.read(1024)):
            return None
        file.seek(0)
        try:
            _, version, count, _ = json.loads(file.readline())
        except ValueError:  # another state that begins in the same way
            return None
        if not all(file.readline() for _ in range(count)):
            return None
        end = file.tell()
        rest = file.read()
        if version != FORMAT_WITH_ATTRIBUTES:
            return None if rest else []  # a ``SessionMachine`` has another machine behind its rows
        file.seek(end)
        file.write(scrub_attributes(rest))
        file.truncate()
    return []
