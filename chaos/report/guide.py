"""The guarantee of each checker and the usual causes of each finding, in plain words."""

from __future__ import annotations

import enum
import tomllib
from collections.abc import Mapping, Sequence
from importlib.resources import files
from typing import Any, Final

from chaos.checkers.verdict import Kind

NO_FAULT: Final = "no fault preceded the violation"


class Circumstance(enum.Flag):
    """The facts of a run without which a cause cannot apply."""

    ENGINE = enum.auto()
    """The target is a program of this project, or etcd."""
    OTHER_SYSTEM = enum.auto()
    """The target may have no state machines, commands or snapshots."""
    OWN_API = enum.auto()
    """The calls pass through a program's handlers."""
    PLAIN_JSON = enum.auto()
    """A plain state machine received its calls as JSON, which it may not understand."""
    PER_KEY = enum.auto()
    """The model checks each key alone."""
    FAULT = enum.auto()
    """A fault preceded the violation."""
    RESTART = enum.auto()
    """Such a fault restarted a member."""
    CLOCK = enum.auto()
    """Such a fault changed a clock."""


def _causes_in(entry: Mapping[str, Any]) -> list[tuple[Circumstance, str]]:
    causes = []
    for key, texts in entry.items():
        if key != "kinds":
            names = [] if key == "texts" else key.upper().split("-")
            needs = Circumstance(sum(Circumstance[name].value for name in names))
            causes += [(needs, text) for text in texts]
    return causes


_GUIDE: Final = tomllib.loads((files("chaos.report") / "assets" / "guide.toml").read_text("utf-8"))

CAUSES: Final[Mapping[Kind, Sequence[tuple[Circumstance, str]]]] = {
    Kind[name]: _causes_in(entry) for entry in _GUIDE["causes"] for name in entry["kinds"]
}
"""Each cause, after the circumstances that it needs."""


def causes_of(kind: Kind, circumstances: Circumstance) -> list[str]:
    """Return the usual causes of a finding that can apply."""
    return [text for needs, text in CAUSES[kind] if needs in circumstances]


def remedies_of(kind: Kind) -> list[str]:
    """Return what to do about a finding that is no violation."""
    return causes_of(kind, Circumstance(0))


def guarantee_of(checker: str) -> str:
    """Return the guarantee that a checker tests."""
    return str(_GUIDE["guarantees"].get(checker, f"The workload's own check “{checker}” passes."))
