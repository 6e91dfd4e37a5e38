"""Exit statuses and error messages of the ``kvstore`` command."""

from __future__ import annotations

import contextlib
import sys
from typing import Any, Final

from consensus.runtime.logs import get_logger
from consensus.runtime.serverlog.output import stream_output
from consensus.runtime.system.outputs import wait_writable

log = get_logger(__name__)

EXIT_FAILED: Final = 1
EXIT_USAGE: Final = 2
PRINT_TIMEOUT_S: Final = 1


def print_failure(text: str) -> None:
    """Print an error message; drop it if the reader of standard error is too slow."""
    if sys.stderr is None:
        return
    with contextlib.suppress(OSError, ValueError):
        wait_writable(sys.stderr.fileno(), PRINT_TIMEOUT_S)
    stream_output(sys.stderr).write(f"kvstore: {text}\n")


def log_unraisable(unraisable: Any) -> None:
    """Log an exception that cannot be raised, as in ``__del__``; for ``sys.unraisablehook``.

    Python would print it, and block if nobody reads standard error.
    """
    log.error("an exception was ignored", exc_info=unraisable.exc_value)
