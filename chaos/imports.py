"""The names under which other processes find the user's classes."""

from __future__ import annotations

import os
import site
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any


def name_of(kind: type) -> str:
    """Return "module:Class"."""
    return f"{kind.__module__}:{kind.__qualname__}"


def is_importable(name: str) -> bool:
    """Return whether a name is defined neither in a function nor in the main program."""
    return not name.startswith("__main__:") and "<locals>" not in name


def import_roots(names: Iterable[str]) -> list[str]:
    """Return the directories that another process needs in its path to import these names.

    For example, pytest adds the directory of a test to ``sys.path``. Only names of the form
    "module:Name" whose module is imported count.
    """
    installed = {*site.getsitepackages(), str(Path(__file__).parents[1]), os.getcwd()}
    roots: set[str] = set()
    for name in names:
        module, colon, _ = name.partition(":")
        file = getattr(sys.modules.get(module), "__file__", None)
        if colon and file:
            path = Path(file).absolute()
            depth = module.count(".") + (path.stem == "__init__")
            roots.update(map(str, path.parents[depth : depth + 1]))
    return sorted(roots - installed)


def extend_import_path(header: Mapping[str, Any]) -> None:
    """Let this process import the workload and the model of a recorded run."""
    roots = header.get("origin", {}).get("python_path", ())
    sys.path.extend(root for root in roots if root not in sys.path)


def import_environment(*names: str) -> dict[str, str]:
    """Return the variables with which a child process can import these names."""
    directories = [*import_roots(names), os.environ.get("PYTHONPATH")]
    path = os.pathsep.join(filter(None, directories))
    return {"PYTHONPATH": path} if path else {}
