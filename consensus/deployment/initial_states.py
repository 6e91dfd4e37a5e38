"""``initial.json``: the states in which a member's machines began to apply its log.

A member without a snapshot replays its log from what ``__init__`` creates. That can depend on
things outside the label, such as a constant of another module, a constructor argument or an
environment variable. If one of them has changed, acknowledged commands would get other results.
The same holds for an attribute that is newer than the last snapshot.

Rejecting a changed initial value would lock out a healthy member whose ``__init__`` notes its host
or its startup time. A snapshot at the founding would miss the attributes of later releases. So the
member keeps the initial states of its program, and starts from them again. As with a snapshot,
the stored values win over those of ``__init__``.

The file is valid only for the program that wrote it, and for an edit of it that may replay its
log. Any other program takes over a saved state, or is a fix that may have to change ``__init__``.
"""

from __future__ import annotations

import base64
import zlib
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.storage.json_file import JsonFile

FILE: Final = JsonFile("initial.json")


class InitialStates(NamedTuple):
    """The content of the file.

    Args:
        label, code: the default label and the ``code_digest`` of the program.
        layout: a hash of its constructors, and of the names of its attributes. One source can have
            several classes, among which a setting chooses.
        snapshots: the chunks of a snapshot of each machine in memory.
    """

    label: str
    code: str
    layout: str
    snapshots: dict[str, list[bytes]]

    @classmethod
    def read(cls, directory: Path | None) -> InitialStates | None:
        """Return the states in a directory; None if the file is missing or damaged."""
        return FILE.read(directory, cls._parse)

    @classmethod
    def _parse(cls, stored: dict[str, Any]) -> InitialStates:
        if stored["format"] != 1:
            raise ValueError("it has the format of a later release")
        snapshots = {name: [*map(_decode, texts)] for name, texts in stored["snapshots"].items()}
        return cls(stored["label"], stored["code"], stored["layout"], snapshots)

    def are_valid_for(self, label: str, code: str, layout: str) -> bool:
        """Return whether a program wrote these states, or is an edit that may replay its log."""
        return self.layout == layout and (self.label == label or self.code == code)

    def write(self, directory: Path | None) -> None:
        """Replace the file. It blocks, and raises ``OSError`` if the disk fails."""
        snapshots = {name: [*map(_encode, chunks)] for name, chunks in self.snapshots.items()}
        FILE.write(directory, {"format": 1, **self._asdict(), "snapshots": snapshots})


def _encode(chunk: bytes) -> str:
    """The compressed form has a checksum, so damage cannot give another state."""
    return base64.b64encode(zlib.compress(chunk)).decode()


def _decode(text: str) -> bytes:
    try:
        return zlib.decompress(base64.b64decode(text))
    except zlib.error as error:
        raise ValueError(error) from None
