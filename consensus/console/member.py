"""A member of ``raftyard dev``: ``raftyard serve``, which also writes a journal for the terminal.

``python -m consensus.console.member JOURNAL STAMPS LABEL serve ...`` runs it. All members with one
label share the directory STAMPS.
"""

from __future__ import annotations

import runpy
import sys
import traceback
from pathlib import Path
from typing import Any, TextIO

from consensus.console.journal import JournalWriter
from consensus.console.sources import record_sources, require_same_sources
from consensus.machines.labels import override_label
from consensus.machines.outcomes.tracebacks import FAILURE_LISTENERS, traceback_text
from consensus.machines.running import RUNNING, RunningCommand
from consensus.machines.state.indexes import MachineIndexes


class _CopyingStream:
    """A standard stream that copies what commands and queries print into the journal."""

    def __init__(self, stream: TextIO, journal: JournalWriter) -> None:
        self._stream = stream
        self._journal = journal

    def write(self, text: str) -> int:
        if (running := RUNNING.get()) is not None:
            index = running.entry.index if isinstance(running, RunningCommand) else 0
            self._journal.add_output(index, text)
        return self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def _print_failure(error: BaseException) -> None:
    message = "".join(traceback.format_exception_only(error))
    sys.stderr.write(f"{traceback_text(error)}\n{message}")


if __name__ == "__main__":
    _journal = JournalWriter(Path(sys.argv.pop(1)))
    record_sources(_journal.add_source)
    require_same_sources(Path(sys.argv.pop(1)))
    override_label(sys.argv.pop(1))
    FAILURE_LISTENERS.append(_print_failure)
    MachineIndexes.names_quick_builds = True
    sys.stdout = _CopyingStream(sys.stdout, _journal)
    sys.stderr = _CopyingStream(sys.stderr, _journal)
    runpy.run_module("consensus.cli", run_name="__main__")
