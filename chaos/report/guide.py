"""The guarantee of each checker and the usual causes of each finding, in plain words."""

from __future__ import annotations

import tomllib
from collections.abc import Mapping, Sequence
from importlib.resources import files
from typing import Final

from chaos.checkers.verdict import Kind

_GUIDE: Final = tomllib.loads((files("chaos.report") / "assets" / "guide.toml").read_text("utf-8"))

CAUSES: Final[Mapping[Kind, Sequence[str]]] = {
    Kind[name]: entry["texts"] for entry in _GUIDE["causes"] for name in entry["kinds"]
}


def guarantee_of(checker: str) -> str:
    """Return the guarantee that a checker tests."""
    return str(_GUIDE["guarantees"].get(checker, f"The workload's own check “{checker}” passes."))
