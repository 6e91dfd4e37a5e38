"""A table equals a dict through random commands, undone ones, restarts, joins and backups."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

import pytest
from hypothesis import strategies as st

from consensus import MethodMachine, Refused, UniqueViolation, command, context, migration, query
from consensus.codec import Table
from consensus.engines import replay_cost
from consensus.testing.lifecycle import Lifecycle, Subject
from tests.waiting import wait_until_sync

COMPARISONS: list[bool] = []


@dataclass
class Shelf:
    items: list[str] = field(default_factory=list)
    size: int = 0
    last: str | None = None

    def extend(self, items: list[str]) -> None:
        self.items += items
        self.size = len(self.items)
        self.last = self.items[-1] if self.items else None


class Shelves(MethodMachine):
    """Makes each change in a table and in a dict."""

    __not_state__ = (f"{__name__}.COMPARISONS",)

    def __init__(self) -> None:
        self.table: Table[int, Shelf] = Table(indexes=["size", ("last", "size"), "items"])
        self.plain: dict[int, Shelf] = {}

    @command
    def add(self, shelf: int, item: str, fails: bool) -> int:
        self.compare()
        for shelves in (self.table, self.plain):
            shelves.setdefault(shelf, Shelf()).extend([item])
        self.compare()
        if fails:
            raise Refused("the changes remain")
        return len(self.table.where(last=item))

    @command(atomic=True)
    def move(self, shelf: int, target: int, fails: bool) -> None:
        for shelves in (self.table, self.plain):
            items = shelves.pop(shelf, Shelf()).items
            shelves.setdefault(target, Shelf()).extend(items)
        self.compare()
        if fails:
            raise Refused("the changes are undone")

    @query
    def smallest(self) -> tuple[Iterable[tuple[int, Shelf]], str | None]:
        page, cursor = self.table.order_by("size").page(2)
        return page.items(), cursor

    @query
    def compare(self) -> int:
        rows = sorted(self.plain.items())
        by_size = sorted(rows, key=lambda pair: pair[1].size)
        COMPARISONS.append(list(self.table.order_by("size").items()) == by_size)
        COMPARISONS.append(list(self.table.items()) == rows)
        counts = Counter(row.last for _, row in rows)
        COMPARISONS.append(self.table.count_by("last") == counts)  # an index that is not declared
        for last in counts:
            page, _ = self.table.where(last=last).order_by("size").page(2)
            COMPARISONS.append([*page.items()] == [it for it in by_size if it[1].last == last][:2])
        names = Counter(item for _, row in rows for item in set(row.items))
        COMPARISONS.append(self.table.count_by("items") == names)
        largest_first = sorted(rows, key=lambda pair: -pair[1].size)
        for item in names:
            view = self.table.where(items=item).order_by("-size")
            expected = [key for key, row in largest_first if item in row.items]
            COMPARISONS.append([*view.page(9, view.cursor(expected[0]))[0]] == expected[1:])
        return len(self.table)


@pytest.mark.slow
def test_a_table_equals_a_dict_in_a_random_history() -> None:
    shelf = st.integers(0, 4)
    arguments = {"add": {"shelf": shelf}, "move": {"shelf": shelf, "target": shelf}}
    result = Lifecycle(Subject(Shelves, arguments=arguments)).explore(0, 50)
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert COMPARISONS
    assert all(COMPARISONS)


@pytest.mark.slow
def test_early_snapshots_keep_the_table_in_a_random_history(monkeypatch) -> None:
    monkeypatch.setattr(replay_cost, "is_replay_long", lambda commands_cpu_s, _: commands_cpu_s > 0)
    COMPARISONS.clear()
    result = Lifecycle(Subject(Shelves)).explore(1, 30)
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert COMPARISONS
    assert all(COMPARISONS)


@dataclass
class Account:
    name: int | None


class Accounts(MethodMachine):
    """Keeps names unique with a constraint in a table, and by hand in a dict."""

    __not_state__ = (f"{__name__}.COMPARISONS",)

    def __init__(self) -> None:
        self.table: Table[int, Account] = Table(unique=["name"])
        self.plain: dict[int, int | None] = {}

    @command
    def assign(self, key: int, name: int | None) -> None:
        is_taken = name is not None and name in (self.plain | {key: None}).values()
        try:
            self.table[key] = Account(name)
        except UniqueViolation:
            COMPARISONS.append(is_taken)
            raise
        self.plain[key] = name

    @command(atomic=False)
    def rename(self, key: int, name: int | None) -> None:
        self.table.setdefault(key, Account(None)).name = self.plain[key] = name

    @command
    def rebuild(self, key: int, name: int | None) -> None:
        self.plain[key] = name
        self.table = Table({each: Account(it) for each, it in self.plain.items()})

    @query
    def compare(self) -> int:
        names = [name for name in self.plain.values() if name is not None]
        COMPARISONS.append(len(names) == len(set(names)))
        COMPARISONS.append({key: row.name for key, row in self.table.items()} == self.plain)
        return len(names)


@pytest.mark.slow
def test_a_unique_constraint_holds_in_a_random_history() -> None:
    COMPARISONS.clear()
    values = {"key": st.integers(0, 4), "name": st.sampled_from([0, 1, None])}
    arguments = dict.fromkeys(["assign", "rename", "rebuild"], values)
    result = Lifecycle(Subject(Accounts, arguments=arguments)).explore(0, 50)
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert COMPARISONS
    assert all(COMPARISONS)


def release(version: int) -> type[MethodMachine]:
    class Stock(MethodMachine, version=version):
        def __init__(self) -> None:
            self.items: dict[str, list[int]] = {}
            if version == 2:
                self.table: Table[str, list[int]] = Table()

        if version == 2:

            @migration(2)
            def use_a_table(self) -> None:
                self.table, self.items = Table(self.items), {}

        @command
        def add(self, name: str, count: int) -> list[Any]:
            items = self.table if context.version() == 2 else self.items
            items.setdefault(name, []).append(count)
            return list(items.items())

    return Stock


@pytest.mark.slow
def test_a_migration_turns_a_dict_into_a_table(replica_group: Any) -> None:
    first, second = release(1), release(2)
    group = replica_group(first)
    group.proxy(first).add("b", 1)
    assert group.proxy(first).add("a", 2) == [("b", [1]), ("a", [2])]
    for _ in range(2):  # the second time from snapshots with the table
        for name in group.names:
            group.stop(name)
            group.start(name, machines=(second,))
        replicas = group.replicas.values()
        wait_until_sync(
            lambda found=replicas: all(r.status().versions["Stock"].active == 2 for r in found), 60
        )
    assert group.proxy(second).add("b", 3) == [("a", [2]), ("b", [1, 3])]
