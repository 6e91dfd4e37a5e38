"""State machines for tests of engines."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from consensus.statemachine import BytesSnapshot, StateMachine, StateSnapshot, Step
from consensus.types import Entry, Position

POISON: Final = b"poison"


class RecordingMachine(StateMachine):
    """A state machine for tests that records every command, on disk if it has a directory.

    Each command returns the number of commands recorded so far.

    Attributes:
        commands: the state: all applied commands in order, including those from a snapshot.
        entries: the entries that this object has applied itself. They are not part of the state.
        discarded: how often this object's state was discarded.
        restored: how often this object's state was replaced with a snapshot.
    """

    def __init__(self, directory: Path | None = None) -> None:
        self.commands: list[bytes] = []
        self.entries: list[Entry] = []
        self.discarded = 0
        self.restored = 0
        self._position = Position()
        self._file = directory / "recording.json" if directory is not None else None
        if self._file is not None and self._file.exists():
            self._load(self._file.read_bytes())

    def apply(self, entry: Entry) -> int:
        self.commands.append(entry.command)
        self.entries.append(entry)
        self._position = Position(entry.index, entry.term, entry.clock_ms)
        self._save()
        return len(self.commands)

    def query(self, request: Any) -> list[bytes]:
        return list(self.commands)

    def snapshot(self) -> StateSnapshot:
        return BytesSnapshot(json.dumps([command.hex() for command in self.commands]).encode())

    def restore(self, data: bytes) -> None:
        self.restored += 1
        self.commands = [bytes.fromhex(text) for text in json.loads(data)]

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        """Replace the recorded commands. The file is replaced in the last step."""
        yield from super().restore_steps(chunks, position)
        self._position = position
        self._save()

    def position(self) -> Position:
        """Return the stored position if the state machine is durable, and index 0 otherwise."""
        return self._position if self._file is not None else Position()

    def discard(self) -> None:
        self.discarded += 1
        self.commands = []
        self._position = Position()
        if self._file is not None:
            self._file.unlink(missing_ok=True)

    def place(self, position: Position) -> None:
        """Overwrite the position, for example to simulate a state machine whose log was lost."""
        self._position = position
        self._save()

    def _save(self) -> None:
        if self._file is None:
            return
        at = self._position
        state = {
            "position": [at.index, at.term, at.clock_ms, at.group_id],
            "commands": [command.hex() for command in self.commands],
        }
        temporary = self._file.with_suffix(".tmp")
        temporary.write_text(json.dumps(state))
        temporary.replace(self._file)

    def _load(self, data: bytes) -> None:
        state = json.loads(data)
        self._position = Position(*state["position"])
        self.commands = [bytes.fromhex(text) for text in state["commands"]]


class BreakableMachine(RecordingMachine):
    """Raises when it applies the command ``POISON``, unless ``repaired`` is set."""

    def __init__(self, directory: Path | None = None, repaired: bool = False) -> None:
        super().__init__(directory)
        self.repaired = repaired

    def apply(self, entry: Entry) -> int:
        if entry.command == POISON and not self.repaired:
            raise RuntimeError("this machine has a bug")
        return super().apply(entry)
