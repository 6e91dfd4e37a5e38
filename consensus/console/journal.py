"""The file in which the members of ``raftyard dev`` tell their output and their source files.

Each record is one line of JSON, which a member appends with one write.
"""

from __future__ import annotations

import json
import os
from collections import defaultdict
from pathlib import Path
from typing import Any, Final

from consensus.console.sources import Stamp
from consensus.runtime.system.files import open_descriptor

READ_BYTES: Final = 1024 * 1024


class JournalWriter:
    """Appends the records of one member."""

    def __init__(self, path: Path) -> None:
        self._descriptor = open_descriptor(path, os.O_WRONLY | os.O_APPEND)

    def add_source(self, path: str, stamp: Stamp) -> None:
        self._append(["source", path, stamp])

    def add_output(self, index: int, text: str) -> None:
        """Add what the command at ``index`` has printed; 0 stands for a query."""
        self._append(["output", os.getpid(), index, text])

    def _append(self, record: list[Any]) -> None:
        os.write(self._descriptor, json.dumps(record).encode() + b"\n")


class JournalReader:
    """Creates an empty journal, and follows it."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.write_bytes(b"")
        self._offset = 0
        self._printers: dict[int, int] = {}
        """All members run a command. The first process that prints at its index is shown."""
        self._unfinished: defaultdict[int, str] = defaultdict(str)

    def read(self) -> tuple[list[str], dict[str, Stamp]]:
        """Return the lines of output and the source files since the last call."""
        with self.path.open("rb") as file:
            file.seek(self._offset)
            records = [line for line in file.readlines(READ_BYTES) if line.endswith(b"\n")]
        self._offset += sum(map(len, records))
        lines: list[str] = []
        sources: dict[str, Stamp] = {}
        for record in records:
            try:
                kind, *fields = json.loads(record)
            except ValueError:  # its member was killed during the write
                continue
            if kind == "source":
                sources.setdefault(*fields)
            else:
                lines += self._complete_lines(*fields)
        return lines, sources

    def _complete_lines(self, process: int, index: int, text: str) -> list[str]:
        if index and self._printers.setdefault(index, process) != process:
            return []
        *lines, self._unfinished[process] = (self._unfinished[process] + text).split("\n")
        return lines
