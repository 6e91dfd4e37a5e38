"""``machine.json`` in a data directory records the machine to which the data belong.

It also lists every command that the machine ever had, because the log may contain calls of commands
that the class no longer has. The first release did not write this file; its directories belong to
the machine that opens them first.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from consensus.errors import StorageError
from consensus.runtime.logs import get_logger
from consensus.statemachine import MachineIdentity, NodeContext, StateMachine
from consensus.storage.durable import replace_text

log = get_logger(__name__)

FILE_NAME: Final = "machine.json"


class MachineRecord:
    """The record in a data directory, checked against the machine that will use the data.

    Args:
        directory: the data directory; None if the engine has none.
        machine: the machine.

    Raises:
        StorageError: the data belong to another machine, or the file cannot be read.
    """

    def __init__(self, directory: Path | None, machine: StateMachine) -> None:
        self._path = directory / FILE_NAME if directory is not None else None
        self._identity = machine._raftyard_identity()
        self._found: dict[str, Any] = {}
        if self._path is not None and self._identity is not None:
            self._found = _read(self._path)
            if self._found:
                self._check(self._path, self._identity)

    @property
    def _commands(self) -> Mapping[str, Sequence[str]]:
        return self._found.get("commands", {})  # type: ignore[no-any-return]

    def context(
        self, skipped_calls: Sequence[str], supports_tags: Callable[[], bool]
    ) -> NodeContext:
        """Return what the machine needs to know about its data."""
        return NodeContext(self._commands, frozenset(skipped_calls), supports_tags)

    def write(self) -> None:
        """Record the machine. Call it when the engine has accepted the directory."""
        if self._path is None or self._identity is None or not self._path.parent.is_dir():
            return
        commands = {name: list(arguments) for name, arguments in self._commands.items()}
        for name, arguments in self._identity.commands.items():
            recorded = commands.setdefault(name, [])
            recorded += [argument for argument in arguments if argument not in recorded]
        record = {"machine": self._identity.name, "commands": commands}
        if record == self._found:
            return
        try:
            replace_text(self._path, json.dumps(record, indent=1))
        except OSError as error:
            log.warning("cannot write machine.json", path=str(self._path), error=str(error))

    def _check(self, path: Path, identity: MachineIdentity) -> None:
        name = self._found["machine"]
        if name in (identity.name, *identity.former_names):
            return
        missing = sorted(self._commands.keys() - identity.commands.keys())
        lacks = f" (which has no {', '.join(missing)})" if missing else ""
        raise StorageError(
            f"data directory {path.parent} holds the state of the machine {name}, not of "
            f"{identity.name}{lacks}. Give this member a directory of its own. If the class {name} "
            f'was renamed, declare it as a class argument: renamed_from="{name}"'
        )


def _read(path: Path) -> dict[str, Any]:
    try:
        found = json.loads(path.read_text())
        if not isinstance(found["machine"], str) or not isinstance(found["commands"], dict):
            raise ValueError("it does not name a machine and its commands")
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise StorageError(
            f"{path} cannot be read: {error}. It only records to which machine the data belong: if "
            "you are certain that it is this one, remove the file"
        ) from None
    return dict(found)
