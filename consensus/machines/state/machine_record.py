"""``machine.json`` in a data directory records the machine to which the data belong.

For a single machine it lists every command that the machine ever had, because the log may contain
calls of commands that the class no longer has. For a set it lists the classes of each machine, and
as ``unnamed`` the one that has also used the directory alone. A directory without this file belongs
to the machine that opens it first.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from consensus.errors import StorageError
from consensus.machines.state.frames import FORMAT
from consensus.runtime.logs import get_logger
from consensus.runtime.system.file_errors import read_file
from consensus.statemachine import MachineIdentity
from consensus.storage.durable import replace_text

log = get_logger("consensus.machines.machine_record")

FILE_NAME: Final = "machine.json"


class MachineRecord:
    """The record in a data directory; without a directory it has the ``content`` of a backup.

    Raises:
        StorageError: the file cannot be read.
    """

    def __init__(self, directory: Path | None, content: dict[str, Any] | None = None) -> None:
        self._directory = directory
        self._found = (content or {}) if directory is None else _read(directory / FILE_NAME)
        self.machine: str = self._found.get("machine", "")
        self.commands: Mapping[str, Sequence[str]] = self._found.get("commands", {})
        self.unnamed: str = self._found.get("unnamed", "")

    @property
    def is_set(self) -> bool:
        return self.machine == FORMAT

    def names_of(self, identity: MachineIdentity) -> list[str]:
        """Return the names under which a set has recorded a machine's class."""
        machines = self.commands if self.is_set else {}
        return [name for name, classes in machines.items() if identity.names.intersection(classes)]

    def check(self, identity: MachineIdentity) -> None:
        """Raise ``StorageError`` if the data belong to another machine."""
        name = self.machine
        if not name or name in identity.names:
            return
        missing = sorted(self.commands.keys() - identity.commands.keys())
        lacks = f" (which has no {', '.join(missing)})" if missing else ""
        if self._directory:
            holder = f"data directory {self._directory}"
            remedy = "Give this member a directory of its own"
        else:
            holder = "the backup"
            remedy = "Choose another backup, or import an SQL database again with --machine"
        raise StorageError(
            f"{holder} holds the state of the machine {name}, not of {identity.name}{lacks}. "
            f"{remedy}. If the class {name} was renamed, declare it as a class argument: "
            f'renamed_from="{name}"'
        )

    def write(self, identity: MachineIdentity, unnamed: str = "") -> None:
        """Record the machine. Call it when the engine has accepted the directory."""
        if self._directory is None or not self._directory.is_dir():
            return
        kept = self.commands if self.is_set == (identity.name == FORMAT) else {}
        commands = {name: list(arguments) for name, arguments in kept.items()}
        for name, arguments in identity.commands.items():
            recorded = commands.setdefault(name, [])
            recorded += [argument for argument in arguments if argument not in recorded]
        record = {"machine": identity.name, "commands": commands}
        if unnamed:
            record["unnamed"] = unnamed
        if record == self._found:
            return
        try:
            replace_text(self._directory / FILE_NAME, json.dumps(record, indent=1))
        except OSError as error:
            log.warning("cannot write machine.json", path=str(self._directory), error=str(error))


def _read(path: Path) -> dict[str, Any]:
    if (data := read_file(path)) is None:
        return {}
    try:
        found = json.loads(data)
        if not isinstance(found["machine"], str) or not isinstance(found["commands"], dict):
            raise ValueError("it does not name a machine and its commands")
    except (ValueError, KeyError, TypeError) as error:
        raise StorageError(
            f"{path} cannot be read: {error}. It only records to which machine the data belong: if "
            "you are certain that it is this one, remove the file"
        ) from None
    return dict(found)
