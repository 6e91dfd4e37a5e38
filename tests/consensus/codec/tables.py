"""Applies commands to machines with tables, and saves their state."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from consensus import MethodMachine, Table
from consensus.types import Entry

STORED = Path(__file__).parents[2] / "upgrade" / "stored"


def apply(machine: MethodMachine, method: str, **arguments: Any) -> Any:
    call = machine.prepare_command(machine.encode(method, **arguments))
    return machine.apply(Entry(1, 1, 1, call))


def built(table: Table[Any, Any]) -> set[str]:
    return {" ".join(map(".".join, fields)) for fields in table._rows.indexes}


def saved(machine: MethodMachine) -> bytes:
    return b"".join(machine.snapshot().chunks())
