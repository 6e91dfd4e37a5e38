"""``creation.json``: what ``Replica.create`` has asked for, until a start has completed it."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import attrs

from consensus.storage.json_file import JsonFile

FILE: Final = JsonFile(
    "creation.json",
    remedy="Remove it, and repeat Replica.create unless the member has started",
    indent=1,
)


@attrs.frozen
class CreationRecord:
    """The content of the file.

    Args:
        name, address: those of the new member.
        join: the address of a member of its group; empty if it founds a group.
        replace_lost: see ``Replica``.
    """

    name: str
    address: str
    join: str = ""
    replace_lost: bool = False

    @classmethod
    def read(cls, directory: Path) -> CreationRecord | None:
        """Return the record of a directory, or None if it has none."""
        return FILE.read(directory, cls._parse)

    @classmethod
    def _parse(cls, stored: dict[str, Any]) -> CreationRecord:
        if stored["format"] != 1:
            raise ValueError("it has the format of a later release")
        name, address, join = (str(stored[key]) for key in ("name", "address", "join"))
        return cls(name, address, join, bool(stored["replace_lost"]))

    def write(self, directory: Path) -> None:
        """Replace the file durably; raise ``OSError``. The caller holds the directory's lock."""
        FILE.write(directory, {"format": 1, **attrs.asdict(self)})


def complete_creation(directory: Path) -> None:
    """Remove the record, if there is one. The caller holds the directory's lock."""
    FILE.remove(directory)
