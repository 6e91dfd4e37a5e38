"""A table equals a dict through random commands, undone ones, restarts, joins and backups."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import strategies as st

from consensus import MethodMachine, Refused, command, query
from consensus.machines.codec import Table
from consensus.testing.lifecycle import Lifecycle, Subject

COMPARISONS: list[bool] = []


class Shelves(MethodMachine):
    """Makes each change in a table and in a dict."""

    def __init__(self) -> None:
        self.table: Table[int, list[Any]] = Table()
        self.plain: dict[int, list[Any]] = {}

    @command
    def add(self, shelf: int, item: str, fails: bool) -> int:
        self.compare()
        for shelves in (self.table, self.plain):
            shelves.setdefault(shelf, []).append(item)
        if fails:
            raise Refused("the changes remain")
        return len(self.table[shelf])

    @command(atomic=True)
    def move(self, shelf: int, target: int, fails: bool) -> None:
        for shelves in (self.table, self.plain):
            items = shelves.pop(shelf, [])
            shelves.setdefault(target, []).extend(items)
        if fails:
            raise Refused("the changes are undone")

    @query
    def compare(self) -> int:
        COMPARISONS.append(list(self.table.items()) == sorted(self.plain.items()))
        return len(self.table)


@pytest.mark.slow
def test_a_table_equals_a_dict_in_a_random_history() -> None:
    shelf = st.integers(0, 4)
    arguments = {"add": {"shelf": shelf}, "move": {"shelf": shelf, "target": shelf}}
    result = Lifecycle(Subject(Shelves, arguments=arguments)).explore(0, 50)
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert COMPARISONS
    assert all(COMPARISONS)
