"""The file in which the members of ``raftyard dev`` tell their output and their source files.

Each record is one line of JSON, which a member appends with one write.
"""

from __future__ import annotations

import json
import os
from collections import Counter, defaultdict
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

    def add_record(self, key: str, text: str) -> None:
        """Add a record that was logged outside a call; its ``key`` is equal on all members."""
        self._append(["record", os.getpid(), key, text])

    def add_warning(self, key: str, text: str) -> None:
        """Add a warning that is shown once for each ``key``."""
        self._append(["warning", key, text])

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
        self._logged: defaultdict[str, Counter[int]] = defaultdict(Counter)
        """How often each process has logged a record. The process that is ahead is shown."""
        self._warned: set[str] = set()

    def forget_source(self) -> None:
        """Show the warnings and records of a new source, also if the former one had them."""
        self._logged.clear()
        self._warned.clear()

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
            elif kind == "record":
                lines += self._new_record(*fields)
            elif kind == "warning":
                lines += self._new_warning(*fields)
            else:
                lines += self._complete_lines(*fields)
        return lines, sources

    def _new_record(self, process: int, key: str, text: str) -> list[str]:
        counts = self._logged[key]
        is_ahead = counts[process] == max(counts.values(), default=0)
        counts[process] += 1
        return [text] if is_ahead else []

    def _new_warning(self, key: str, text: str) -> list[str]:
        is_new = key not in self._warned
        self._warned.add(key)
        return [text] if is_new else []

    def _complete_lines(self, process: int, index: int, text: str) -> list[str]:
        if index and self._printers.setdefault(index, process) != process:
            return []
        *lines, self._unfinished[process] = (self._unfinished[process] + text).split("\n")
        return lines
