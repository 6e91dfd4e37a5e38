"""The names that most programs need, with the first lines of their docstrings, for REFERENCE.md."""

from __future__ import annotations

from typing import Final

from docs.tools.public import public_names
from docs.tools.sections import paragraphs, table

NAMES_BY_GUIDE: Final = {
    "[guide](WRITING.md)": (
        *("consensus.MethodMachine", "consensus.command", "consensus.query", "consensus.Table"),
        "consensus.migration",
    ),
    "[errors](WRITING.md#handle-errors)": (
        *("consensus.Refused", "consensus.ConsensusError", "consensus.OutcomeUnknown"),
    ),
    "[time](TIME.md)": ("consensus.context.now", "consensus.context.schedule"),
    "[calls](CALLS.md)": (
        *("consensus.context.emit", "consensus.Replica", "consensus.SyncClient"),
        *("consensus.proxy", "consensus.with_options"),
    ),
    "[recipes](RECIPES.md)": (
        "consensus.context.push",
        *("statemachines.subscribe", "statemachines.Locks", "statemachines.hold"),
        *("statemachines.singleton", "statemachines.Queue", "statemachines.consume"),
    ),
    "[SQLite](SQLITE.md)": ("statemachines.sqlite.SqliteMachine",),
    "[tests](TESTING.md)": ("consensus.testing.ReplicaGroup",),
}


def markdown() -> str:
    rows = [
        (f"`{name}`", paragraphs(public_names()[name])[0], guide)
        for guide, names in NAMES_BY_GUIDE.items()
        for name in names
    ]
    return table(["name", "purpose", "see"], rows)
