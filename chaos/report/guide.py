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

_OTHER_SYSTEMS: Final[Mapping[Kind, Sequence[str]]] = {
    Kind[name]: entry.get("other_systems", entry["texts"])
    for entry in _GUIDE["causes"]
    for name in entry["kinds"]
}


def causes_for(is_other_system: bool) -> Mapping[Kind, Sequence[str]]:
    """Return the usual causes. Another system may have no state machines, commands or snapshots."""
    return _OTHER_SYSTEMS if is_other_system else CAUSES


def guarantee_of(checker: str) -> str:
    """Return the guarantee that a checker tests."""
    return str(_GUIDE["guarantees"].get(checker, f"The workload's own check “{checker}” passes."))
