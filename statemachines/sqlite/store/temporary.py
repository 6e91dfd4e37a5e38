"""The directory of SQLite's temporary files, which savepoints and sorting need."""

from __future__ import annotations

import os
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Final

VARIABLES: Final = ("SQLITE_TMPDIR", "TMPDIR")
DEFAULTS: Final = ("/var/tmp", "/usr/tmp", "/tmp", ".")
"""SQLite uses the first writable directory of the variables and these."""


def provide_temporary_directory(fallback: Path) -> None:
    """Let SQLite use ``fallback`` if it has no directory, as in a read-only container.

    Otherwise a command that changes 64 KiB would stop all members. The setting applies to the whole
    process.
    """
    with closing(sqlite3.Connection(":memory:")) as connection:
        chosen = [path for (path,) in connection.execute("PRAGMA temp_store_directory")]
        candidates = [*chosen, *(os.environ.get(name, "") for name in VARIABLES), *DEFAULTS]
        if not any(map(_is_writable, candidates)):
            path = str(fallback.absolute()).replace("'", "''")
            connection.execute(f"PRAGMA temp_store_directory = '{path}'")


def _is_writable(path: str) -> bool:
    return os.path.isdir(path) and os.access(path, os.W_OK | os.X_OK)
