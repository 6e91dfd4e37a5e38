"""Finds the files of the user's project that a process loads, and notices their changes."""

from __future__ import annotations

import os
import site
import sys
import sysconfig
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

SUFFIXES: Final = (".py", ".sql")

Stamp = list[int] | None


def stamp_of(path: str) -> Stamp:
    """Return a value that changes when a file is written, or a directory gains a source."""
    try:
        if os.path.isdir(path):
            names = [name for name in os.listdir(path) if not name.startswith((".", "__"))]
            return [sum(name.endswith(SUFFIXES) or name.isidentifier() for name in names)]
        status = os.stat(path)
    except OSError:
        return None
    return [status.st_mtime_ns, status.st_size, status.st_ino]


def record_sources(note: Callable[[str, Stamp], object]) -> None:
    """Call ``note`` once for each module and SQL script of the project that this process loads.

    Unlike ``sys.modules``, Python's audit events also name the modules whose import fails.
    """
    own = [Path(__file__).parents[2] / package for package in ("consensus", "statemachines")]
    installed = [sysconfig.get_path("stdlib"), *site.getsitepackages(), site.getusersitepackages()]
    libraries = tuple(f"{directory}{os.sep}" for directory in (*own, *installed))
    noted: set[str] = set()

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event not in ("open", "exec"):
            return
        path = str(getattr(arguments[0], "co_filename", arguments[0]))
        if not path.endswith(SUFFIXES) or path.startswith(libraries) or path in noted:
            return
        noted.add(path)
        path = os.path.abspath(path)
        note(path, stamp_of(path))
        if path.endswith(".sql"):  # the program may read all scripts of that directory
            note(os.path.dirname(path), stamp_of(os.path.dirname(path)))

    sys.addaudithook(audit)
