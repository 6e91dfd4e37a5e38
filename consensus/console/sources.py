"""Finds the files of the user's project that a process loads, and notices their changes."""

from __future__ import annotations

import hashlib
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
    """Call ``note`` once for each module and SQL script of the project that this process loads."""

    def record(path: str) -> None:
        note(path, stamp_of(path))
        if path.endswith(".sql"):  # the program may read all scripts of that directory
            note(os.path.dirname(path), stamp_of(os.path.dirname(path)))

    _at_first_use({"open": SUFFIXES, "exec": SUFFIXES}, record)


def require_same_sources(directory: Path) -> None:
    """End this process before it uses a file that was edited since another process has used it.

    A command can import a module long after the start, and each member does that at another time.
    The processes append the stamps that they see to files in ``directory``; the first one counts.
    """

    def compare(path: str) -> None:
        stamp = str(stamp_of(path))
        stamps = directory / hashlib.sha256(os.fsencode(path)).hexdigest()
        with stamps.open("a") as file:
            file.write(f"{stamp}\n")
        if stamps.read_text().splitlines()[0] != stamp:
            sys.stderr.write(
                f"A member stops, because others have loaded {path} before its edit.\n"
            )
            os._exit(1)  # an exception would become the result of the command

    _at_first_use({"open": (".sql",), "exec": (".py",)}, compare)


def _at_first_use(suffixes: dict[str, tuple[str, ...]], use: Callable[[str], None]) -> None:
    """Call ``use`` once for each file of the project; ``suffixes`` selects them by audit event.

    Unlike ``sys.modules``, Python's audit events also name the modules whose import fails.
    """
    own = [Path(__file__).parents[2] / package for package in ("consensus", "statemachines")]
    installed = [sysconfig.get_path("stdlib"), *site.getsitepackages(), site.getusersitepackages()]
    # On Windows, ``site`` also names the environment itself, which may be the project's directory.
    installed = [each for each in installed if each not in (sys.prefix, sys.exec_prefix)]
    libraries = tuple(f"{directory}{os.sep}" for directory in (*own, *installed))
    used: set[str] = set()

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event not in suffixes:
            return
        path = str(getattr(arguments[0], "co_filename", arguments[0]))
        if not path.endswith(suffixes[event]) or path.startswith(libraries) or path in used:
            return
        used.add(path)
        use(os.path.abspath(path))

    sys.addaudithook(audit)
