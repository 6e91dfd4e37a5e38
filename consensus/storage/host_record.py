"""``host.json`` in a data directory records the arguments of the member's last start.

Some arguments act only when they change, so that they can stay in a program.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

import attrs
from attrs.validators import instance_of

from consensus.errors import StorageError
from consensus.runtime.system.file_errors import directory_errors, read_file
from consensus.storage.durable import replace_text

FILE_NAME: Final = "host.json"


@attrs.define
class HostRecord:
    """The content of the file.

    Args:
        addresses: the members in the arguments; empty if there was no file.
        moved: addresses that have changed in the arguments, but not yet in the group's log.
        joining: the members that were found for ``join``, until this one is promoted.
        awaits_removal: the member that has this one's address, if only an operator may remove it.
        forced: ``force_new_cluster`` was set, or the directory was restored and not started yet.
        recovered: it has acted at some start, so the founders may be missing from the arguments.
        engine: the class of a plugin's engine that has used the directory.
    """

    addresses: dict[str, str] = attrs.field(factory=dict, validator=instance_of(dict))
    moved: dict[str, str] = attrs.field(factory=dict, validator=instance_of(dict))
    joining: dict[str, str] = attrs.field(factory=dict, validator=instance_of(dict))
    forced: bool = False
    recovered: bool = False
    engine: str = ""
    awaits_removal: str = ""

    @classmethod
    def read(cls, directory: Path) -> HostRecord:
        """Return the record of a directory. Fields of later releases are ignored."""
        path = directory / FILE_NAME
        if (data := read_file(path)) is None:
            return cls()
        try:
            found = dict(json.loads(data))
            return cls(**{name: found[name] for name in attrs.fields_dict(cls) if name in found})
        except (ValueError, TypeError) as error:
            raise StorageError(
                f"{path} cannot be read: {error}. It only records the arguments of the last "
                "start: remove it, and start the member without force_new_cluster"
            ) from None

    def write(self, directory: Path) -> None:
        """Store the record durably. The member's engine must hold the directory's lock."""
        with directory_errors(directory):
            if self != self.read(directory):
                replace_text(directory / FILE_NAME, json.dumps(attrs.asdict(self), indent=1))
