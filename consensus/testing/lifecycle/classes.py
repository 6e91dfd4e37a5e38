"""Searches the classes of a machine once. A member searches them several times at each start.

That is right for a program, which may define a class after its machine. But the program of a test
is complete, and the searches would take a quarter of a history's time.
"""

from __future__ import annotations

import functools
import sys
from typing import Final

from consensus.codec.kinds.classes import ClassTable
from consensus.machines.adapter import adapter_of
from consensus.machines.method_adapter import MethodAdapter
from consensus.statemachine import StateMachine

_REMEMBERING: Final[set[ClassTable]] = set()


@functools.cache
def _search(table: ClassTable, modules: int) -> dict[str, type]:
    """Search again if there are more ``modules``, because a command may import one."""
    return ClassTable.by_name(table)


def remember_classes(machine: StateMachine) -> None:
    """Let all machines of this class use the result of one search, until ``forget_classes``."""
    if isinstance(adapter := adapter_of(machine), MethodAdapter):
        table = adapter.table.codec.classes
        vars(table)["by_name"] = lambda: dict(_search(table, len(sys.modules)))
        _REMEMBERING.add(table)


def forget_classes() -> None:
    """Let all machines search as they do outside of the test."""
    while _REMEMBERING:
        vars(_REMEMBERING.pop()).pop("by_name", None)


def search_again() -> None:
    """Drop the results of earlier tests, after which the program may have defined classes."""
    _search.cache_clear()
