"""Tables behave like dictionaries, and their cost does not grow with their size."""

from __future__ import annotations

import copy
import enum
import threading
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus import MethodMachine, Refused, command, query
from consensus.backup.untagged import loads_untagged
from consensus.codec import Table
from consensus.codec.table import rowtree
from consensus.codec.table.mapping import current_rows
from consensus.machines.outcomes.results import is_failure
from consensus.statemachine import run_steps
from consensus.types import Position
from tests.consensus.codec.tables import STORED, apply, saved


@dataclass
class Order:
    total: int
    notes: list[str] = field(default_factory=list)


class Size(enum.Enum):
    SMALL = 1


class Shop(MethodMachine):
    def __init__(self) -> None:
        self.orders: Any = Table()
        self.commands = 0

    @command
    def change(self, steps: list[Any], fails: bool = False) -> list[Any]:
        self.commands += 1
        results: list[Any] = []
        for step, key in steps:
            if step == "put":
                self.orders[key] = Order(key)
            elif step == "fill":
                self.orders.update({each: Order(each) for each in range(key)})
            elif step == "note" and key in self.orders:
                self.orders[key].notes.append("note")
            elif step == "default":
                self.orders.setdefault(key, Order(0)).total += 1
            elif step == "pop":
                results.append(self.orders.pop(key, None))
            elif step == "raise":
                for order in self.orders.values():
                    order.total += key
            elif step == "clear" and key < 5:
                self.orders.clear()
            elif step == "rebuild":
                self.orders = type(self.orders)(self.orders)
            results.append((len(self.orders), copy.deepcopy(self.orders.get(key))))
        if fails:
            raise Refused("failed")
        return results

    @command(atomic=True)
    def change_atomically(self, steps: list[Any], fails: bool = False) -> list[Any]:
        return self.change(steps, fails)

    @command
    def spoil(self) -> None:
        self.commands += 1
        self.orders[1].total = 99
        del self.orders[2]
        self.orders[3] = Order(threading.Lock())  # type: ignore[arg-type]

    @command(atomic=True)
    def spoil_atomically(self) -> None:
        self.spoil()

    @command
    def keep(self, part: bool) -> None:
        self.kept = [self.orders[1].notes] if part else self.orders[1]

    @command(atomic=True)
    def convert(self) -> None:
        self.orders = Table(self.orders)

    @query
    def content(self) -> Any:
        return sorted(self.orders.items(), key=lambda pair: pair[0]), self.commands

    @query
    def meddle(self, assigns: bool) -> None:
        self.orders[1].total = 99
        if assigns:
            self.orders[7] = Order(7)  # raftyard: allow


def restored(data: bytes) -> Shop:
    shop = Shop()
    chunks = [data[at : at + 5000] for at in range(0, len(data), 5000)]
    run_steps(shop.restore_steps(chunks, Position()))
    return shop


def filled(count: int) -> Shop:
    shop = Shop()
    apply(shop, "change", steps=[["fill", count]])
    return shop


STEPS = st.tuples(
    st.sampled_from(["put", "fill", "note", "default", "pop", "pop", "raise", "clear", "rebuild"]),
    st.integers(0, 40),
)
COMMANDS = st.tuples(st.lists(STEPS, max_size=6), st.booleans(), st.booleans(), st.booleans())


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(st.lists(COMMANDS, max_size=10), st.integers(0, 40), st.integers(0, 40))
def test_a_table_equals_a_dict_under_random_commands(
    commands: list[Any], start: int, stop: int
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(rowtree, "CHILDREN_MAX", 3)
        shop, restarted, model = Shop(), Shop(), Shop()
        model.orders = {}
        for steps, is_atomic, fails, restarts in commands:
            before, rows = dict(shop.content()[0]), current_rows(shop.orders)
            method = "change_atomically" if is_atomic else "change"
            results = [
                apply(each, method, steps=steps, fails=fails) for each in (shop, restarted, model)
            ]
            restarted = restored(saved(restarted)) if restarts else restarted
            assert results[0] == results[1] == results[2]
            assert shop.content() == restarted.content() == model.content()
            assert run_steps(shop.hash_steps()) == run_steps(restarted.hash_steps())
            now = current_rows(shop.orders)
            assert rows is not None
            assert now is not None
            changed = {k for k in range(41) if before.get(k) != model.orders.get(k)}
            found = rowtree.differing_keys(rows.tree, now.tree, 1000) or ()
            assert changed <= {key for _, key in found}
        assert saved(shop) == saved(restarted)
        keys = sorted(model.orders)
        assert list(shop.orders) == keys == list(reversed(shop.orders))[::-1]
        wanted = [(key, model.orders[key]) for key in keys if start <= key < stop]
        assert list(shop.orders.range(start, stop)) == wanted
        assert list(shop.orders.range(start, stop, reverse=True)) == wanted[::-1]


def test_keys_of_all_types_have_one_order_and_survive_a_restore() -> None:
    noon = datetime(2030, 1, 1, 12, tzinfo=UTC)
    later = datetime(2030, 1, 1, 8, tzinfo=timezone(timedelta(hours=-5)))
    keys = [None, -1, 0.5, Decimal("0.75"), 2, "a", b"a", UUID(int=1), date(2030, 1, 1)]
    keys += [datetime(2030, 1, 1), noon, later, timedelta(1), ("a",), ("a", 1), ("a", "b")]
    keys += [("b", 0), Size.SMALL]
    shop = Shop()
    shop.orders = Table((key, number) for number, key in reversed(list(enumerate(keys))))
    orders = restored(saved(shop)).orders
    assert list(orders.items()) == list(zip(keys, range(len(keys)), strict=True))
    assert orders[2.0] == orders[2]
    assert [key for key, _ in orders.prefix("a")] == [("a",), ("a", 1), ("a", "b")]
    for key in (float("nan"), [1], Order(1)):
        with pytest.raises(TypeError, match="a key of a Table must be"):
            Table([(key, 1)])


@pytest.mark.parametrize(("method", "commands"), [("spoil", 1), ("spoil_atomically", 1)])
def test_a_row_that_cannot_be_encoded_undoes_the_changes_to_tables(
    method: str, commands: int
) -> None:
    shop = filled(3)
    result = apply(shop, method)
    assert is_failure(result)
    assert "cannot be replicated" in result["failed"]["message"]
    assert shop.content() == (filled(3).content()[0], commands)


def test_a_row_that_nests_too_deep_for_a_snapshot_is_refused() -> None:
    class Nest(MethodMachine):
        def __init__(self) -> None:
            self.rows: Table[int, Any] = Table({0: []})

        @command
        def wrap(self) -> None:
            self.rows[0] = [self.rows[0]]

    nest = Nest()
    results = [apply(nest, "wrap") for _ in range(100)]
    assert results[:-1] == [None] * 99
    assert "nests deeper" in results[-1]["failed"]["message"]


def test_a_query_cannot_change_a_table() -> None:
    shop = restored(saved(filled(3)))
    shop.meddle(False)
    with pytest.raises(RuntimeError, match="only a command can change"):
        shop.meddle(True)
    assert shop.content() == filled(3).content()


def test_a_unit_test_can_change_rows_directly() -> None:
    shop = filled(3)
    shop.orders[1].total = 7
    shop.change([("note", 1)])
    assert shop.orders[1] == Order(7, ["note"])


@pytest.mark.parametrize("part", [False, True])
def test_an_attribute_cannot_keep_a_row(part: bool) -> None:
    shop = filled(3)
    shop.kept = [["note"]]
    assert not is_failure(apply(shop, "change", steps=[["note", 1]]))
    message = apply(shop, "keep", part=part)["failed"]["message"]
    assert message.startswith("Shop.kept would share an object with a row of a Table")
    assert shop.kept == [["note"]]


def test_snapshots_hashes_and_atomic_commands_decode_no_other_rows(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    shop, decoded = filled(2000), []
    codec = Shop._raftyard_methods.codec.for_rows()
    loads = codec.loads
    monkeypatch.setattr(codec, "loads", lambda text: decoded.append(text) or loads(text))
    snapshot = shop.snapshot()
    assert len(list(snapshot.freeze_steps())) < 20
    apply(shop, "change_atomically", steps=[["note", 5]])
    run_steps(shop.hash_steps())
    assert len(decoded) == 1
    assert restored(b"".join(snapshot.chunks())).orders[5] == Order(5)


def test_tables_inside_other_objects_and_in_two_attributes_stay_tracked() -> None:
    class Nested(MethodMachine):
        def __init__(self) -> None:
            self.tenants: dict[str, Table[str, Table[int, list[int]]]] = {"a": Table()}
            self.first = self.tenants["a"]

        @command(atomic=True)
        def add(self, value: int) -> None:
            self.tenants["a"].setdefault("b", Table()).setdefault(1, []).append(value)

    nested, other = Nested(), Nested()
    nested.add(1)
    other.restore(saved(nested))
    other.add(2)
    assert other.first["b"][1] == [1, 2]


def test_a_command_turns_a_dict_into_a_table() -> None:
    shop = Shop()
    shop.orders = {2: Order(2), 1: Order(1), 0: Order(0)}
    apply(shop, "convert")
    assert run_steps(shop.hash_steps())["orders"] == run_steps(filled(3).hash_steps())["orders"]


def test_a_table_is_suggested_once_for_a_dict_that_makes_commands_wait(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("consensus.codec.state.snapshot.SLOW_FREEZE_S", 0)
    shop = Shop()
    for size, warnings in ((100, 0), (10_000, 1), (10_000, 1)):
        shop.orders = dict.fromkeys(range(size))
        saved(shop)
        assert caplog.text.count("a snapshot of Shop.orders, a large dictionary") == warnings


def test_the_stored_sample_is_read_and_shown() -> None:
    data = (STORED / "table-3.txt").read_bytes()
    shop = restored(data)
    assert shop.orders == {0: Order(0), 1: Order(1, ["note"]), 2: Order(2)}
    assert saved(shop) == data
    assert run_steps(shop.hash_steps())["orders"].hex()[:16] == "228f07876e433693"
    assert loads_untagged(data.decode())["orders"]["1"] == {"notes": ["note"], "total": 1}


def test_rows_of_an_earlier_release_get_new_fields_and_the_same_hash() -> None:
    current = saved(filled(3))
    earlier = current.replace(b'"notes":[],', b"")
    assert earlier != current
    assert run_steps(restored(earlier).hash_steps()) == run_steps(restored(current).hash_steps())
