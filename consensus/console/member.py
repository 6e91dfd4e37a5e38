"""A member of ``raftyard dev``: ``raftyard serve``, which also writes a journal for the terminal.

``python -m consensus.console.member JOURNAL STAMPS LABEL serve ...`` runs it. All members with one
label share the directory STAMPS.
"""

from __future__ import annotations

import logging
import runpy
import sys
import traceback
from functools import partial
from pathlib import Path
from typing import Any, Final, TextIO

from consensus.console.journal import JournalWriter
from consensus.console.problems import use_remedies_for_temporary_data
from consensus.console.sources import record_sources, require_same_sources
from consensus.machines.fixes import override_label
from consensus.machines.outcomes.tracebacks import FAILURE_LISTENERS, traceback_text
from consensus.machines.running import RUNNING, RunningCommand
from consensus.machines.state.indexes import MachineIndexes
from consensus.runtime.logs import WARNING_LISTENERS
from consensus.runtime.serverlog.serve import FURTHER_HANDLERS, has_own_handler

_PROGRAM_LOGGERS: Final = (
    "consensus.codec",
    "consensus.machines",
    "consensus.methods",
    "statemachines",
)
"""The warnings of these loggers concern the program, and not the group."""


class _CopyingStream:
    """A standard stream that copies what commands and queries print into the journal."""

    def __init__(self, stream: TextIO, journal: JournalWriter) -> None:
        self._stream = stream
        self._journal = journal

    def write(self, text: str) -> int:
        if (index := _running_index()) is not None:
            self._journal.add_output(index, text)
        return self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


class _CopyingHandler(logging.Handler):
    """Copies the records of ``logging`` into the journal."""

    def __init__(self, journal: JournalWriter) -> None:
        super().__init__()
        self._journal = journal

    def emit(self, record: logging.LogRecord) -> None:
        try:
            text = self.format(record)
            if (index := _running_index()) is None:
                self._journal.add_record(f"{record.pathname}:{record.lineno}", text)
            elif not has_own_handler(record):  # ``_CopyingStream`` copies what that handler prints
                self._journal.add_output(index, f"{text}\n")
        except Exception:
            self.handleError(record)


def _running_index() -> int | None:
    """Return the index of the running command, 0 in a query, and None outside of calls."""
    if (running := RUNNING.get()) is None:
        return None
    return running.entry.index if isinstance(running, RunningCommand) else 0


def _copy_warning(journal: JournalWriter, logger: str, event: str, fields: dict[str, Any]) -> None:
    """Add a logged warning about the user's program to the journal that the console shows.

    Warnings with an ``error`` field are left out, because ``_print_failure`` prints the traceback.
    """
    if logger.startswith(_PROGRAM_LOGGERS) and "error" not in fields:
        names = [value for value in fields.values() if isinstance(value, str)]
        details = [f"{name}={value}" for name, value in fields.items()]
        journal.add_warning(" ".join([event, *names]), " ".join(["warning:", event, *details]))


def _print_failure(error: BaseException) -> None:
    message = "".join(traceback.format_exception_only(error))
    sys.stderr.write(f"{traceback_text(error)}\n{message}")


if __name__ == "__main__":
    _journal = JournalWriter(Path(sys.argv.pop(1)))
    record_sources(_journal.add_source)
    require_same_sources(Path(sys.argv.pop(1)))
    override_label(sys.argv.pop(1))
    FAILURE_LISTENERS.append(_print_failure)
    FURTHER_HANDLERS.append(_CopyingHandler(_journal))
    WARNING_LISTENERS.append(partial(_copy_warning, _journal))
    use_remedies_for_temporary_data()
    MachineIndexes.names_quick_builds = True
    sys.stdout = _CopyingStream(sys.stdout, _journal)
    sys.stderr = _CopyingStream(sys.stderr, _journal)
    runpy.run_module("consensus.cli", run_name="__main__")
