"""How a module is installed: in which distribution, and whether it is compiled."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Mapping
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from typing import Any, Final, NamedTuple

_EXTENSIONS: Final = tuple(EXTENSION_SUFFIXES)
_SUFFIXES: Final = (".py", ".pyc", *_EXTENSIONS)


class Distribution(NamedTuple):
    """What an installer has recorded."""

    title: str = ""
    """Its name and version, such as "shop 1.4"."""
    modules: frozenset[str] = frozenset()
    """The full names of its modules and packages."""


def is_compiled(module: Mapping[str, Any]) -> bool:
    """Return whether a module, given by its globals, is an extension, which has no bytecode."""
    return str(module.get("__file__")).endswith(_EXTENSIONS)


def distribution_with(module: Mapping[str, Any]) -> Distribution:
    """Return the distribution that has installed a module, given by its globals; or an empty one.

    Suffixes do not count, because a build may replace ``shop.py`` after it was installed.
    """
    name = getattr(module.get("__spec__"), "name", None) or module.get("__name__", "")
    return _distribution_with(name, module.get("__file__") or "")


@functools.lru_cache(maxsize=256)
def _distribution_with(name: str, file: str) -> Distribution:
    path = Path(file)
    depth = name.count(".") + path.name.startswith("__init__.")
    if not file or depth >= len(path.parents):
        return Distribution()
    site = path.parents[depth]
    stem = path.with_name(path.name.partition(".")[0]).relative_to(site).as_posix()
    # ``importlib.metadata.packages_distributions`` takes seconds for a large environment.
    for record in sorted(site.glob("*.dist-info/RECORD")):
        # A passing error must not be cached, because results of commands depend on the answer.
        with contextlib.suppress(FileNotFoundError, PermissionError):
            text = record.read_text("utf-8", "replace")
            if f"\n{stem}." in f"\n{text}" and name in (modules := _modules_in(text)):
                return Distribution(" ".join(record.parent.stem.rsplit("-", 1)), modules)
    return Distribution()


def _modules_in(record: str) -> frozenset[str]:
    names: set[str] = set()
    for line in record.splitlines():
        if (file := line.partition(",")[0]).endswith(_SUFFIXES):
            parts = file.partition(".")[0].split("/")
            names.update(".".join(parts[: length + 1]) for length in range(len(parts)))
    return frozenset(names)
