"""A table gives the results of a dictionary, and those of release 0.3 until the activation."""

from __future__ import annotations

import enum
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus import MethodMachine, Table, command, query
from consensus.backup.untagged import loads_untagged
from consensus.codec import ValueCodec
from consensus.errors import SnapshotFailed
from consensus.machines.adapter import adapter_of
from consensus.runtime.releases import RELEASE_0_3, RELEASE_0_4
from consensus.statemachine import run_steps
from tests.consensus.codec.tables import STORED, apply, saved

DAY, NOON = date(2030, 1, 1), datetime(2030, 1, 1, 12, tzinfo=UTC)


class Color(enum.Enum):
    RED = 1


class Size(enum.Enum):
    SMALL = 1


class Rank(enum.IntEnum):
    FIRST = 1


class Name(enum.StrEnum):
    ANN = "ann"


@dataclass
class Line:
    count: int = 0
    cart: Any = field(default=None, compare=False)


@dataclass
class Cart:
    lines: list[Line] = field(default_factory=list)
    by_item: dict[int, Line] = field(default_factory=dict)


class Store(MethodMachine):
    def __init__(self) -> None:
        self.carts: Any = Table()

    @command
    def change(self, step: str, key: Any) -> Any:
        key = tuple(key) if isinstance(key, list) else key  # plain JSON has no tuples
        if step == "pop":
            return self.carts.pop(key, None) is None
        if step == "merge":
            self.carts |= {key: Cart()}
        elif step == "copy":
            self.carts = self.carts.copy()
        cart = self.carts.setdefault(key, Cart())
        if step in ("share", "cycle"):
            cart.by_item[0] = Line(cart=cart if step == "cycle" else None)
            cart.lines.append(cart.by_item[0])
        for line in cart.by_item.values():
            line.count += 1
        return list(vars(cart)), [(line.count, line.cart is cart) for line in cart.lines]

    @query
    def counts(self) -> Any:
        return {key: [line.count for line in cart.lines] for key, cart in self.carts.items()}


def store_of(release: Any, data: bytes = b"") -> Store:
    store = Store()
    adapter_of(store).time.release = release
    if data:
        store.restore(data)
    return store


KEYS = st.sampled_from([1, 1.0, Rank.FIRST, Color.RED, Size.SMALL, "ann", Name.ANN, DAY, None])
STEPS = st.sampled_from(["share", "share", "cycle", "count", "count", "pop", "merge", "copy"])


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(st.lists(st.tuples(STEPS, KEYS | st.tuples(KEYS, KEYS), st.booleans()), max_size=12))
def test_generated_programs_give_the_results_of_a_dict(program: list[Any]) -> None:
    store, restarted, model = Store(), Store(), Store()
    model.carts = {}
    for step, key, restarts in program:
        results = [apply(each, "change", step=step, key=key) for each in (store, restarted, model)]
        assert results[0] == results[1] == results[2]
        restarted = store_of(RELEASE_0_4, saved(restarted)) if restarts else restarted
        assert store.counts() == restarted.counts() == model.counts()
    assert saved(store) == saved(restarted)
    assert run_steps(store.hash_steps()) == run_steps(restarted.hash_steps())
    assert list(reversed(store.carts.items())) == list(store.carts.items())[::-1]


def test_rows_of_release_0_3_keep_their_results_and_are_found_after_the_activation() -> None:
    store = store_of(RELEASE_0_3)
    apply(store, "change", step="share", key=(Size.SMALL, 7))
    apply(store, "change", step="count", key=(Color.RED, 7))
    assert store.counts() == {(Size.SMALL, 7): [1]}
    assert b"graph" not in saved(store)
    store = store_of(RELEASE_0_4, saved(store))
    apply(store, "change", step="count", key=(Color.RED, 7))
    assert store.counts() == {(Size.SMALL, 7): [1], (Color.RED, 7): []}


def test_a_prefix_selects_one_enumeration() -> None:
    table = Table({(Color.RED, 1): "red", (Size.SMALL, 2): "small"})
    assert [row for _, row in table.prefix(Size.SMALL)] == ["small"]
    assert [row for _, row in table.range((Color.RED, 0), (Color.RED, 9))] == ["red"]


@pytest.mark.parametrize(
    ("keys", "limit", "is_refused"),
    [
        ([DAY], NOON, True),
        ([NOON], NOON.replace(tzinfo=None), True),
        ([1], "1", True),
        ([Color.RED], Size.SMALL, True),
        ([("ann", 1)], "ann", True),
        ([("ann", DAY), ("bob", DAY)], ("ann", NOON), True),
        ([("ann",), ("ann", DAY), ("bob",)], ("ann", NOON), True),
        ([(None, 1)], ("ann", DAY), True),
        ([(None, 1), ("ann",)], ("ann", DAY), False),
        ([], NOON, False),
        ([1, "ann"], 0.5, False),
        ([Rank.FIRST], 3, False),
        ([("ann", 1)], ("ann",), False),
        ([("ann", 1)], ("ann", 1, 0), False),
        ([("ann", None), ("bob", None), ("eve", 1)], ("ann", 5), False),
    ],
)
def test_a_limit_must_have_the_kind_of_some_key(keys: Any, limit: Any, is_refused: bool) -> None:
    table = Table.fromkeys(keys)
    uses = [lambda: list(table.range(limit)), lambda: list(table.range(stop=limit))]
    if isinstance(limit, tuple):
        uses.append(lambda: list(table.prefix(*limit)))
    for use in uses:
        adapter_of(store_of(RELEASE_0_3)).state.change(use)
        if is_refused:
            with pytest.raises(TypeError, match="no key of the Table has one"):
                use()
        else:
            use()


@pytest.mark.parametrize(
    ("keys", "parts"),
    [
        ([(None, 1)], ("ann",)),
        ([("ann", 1)], (None,)),
        ([("ann", None)], ("ann", DAY)),
        ([(None, 1), (7, 1)], ("ann", 1)),
        ([(7, DAY), ("ann", 1)], (None, 1)),
        ([(None, 1)], (("ann", "bob"), 1)),
    ],
)
def test_none_fits_every_kind_after_the_activation(keys: Any, parts: Any) -> None:
    table = Table.fromkeys(keys)
    assert list(table.prefix(*parts)) == list(table.range(parts, parts)) == []
    with pytest.raises(TypeError, match="no key of the Table has one"):
        adapter_of(store_of(RELEASE_0_4)).state.change(lambda: table.prefix(*parts))


def test_a_defaultdict_of_tables_is_stored_after_the_activation() -> None:
    store = store_of(RELEASE_0_3)
    store.carts = defaultdict(Table)
    store.carts["ann"][1] = 2
    with pytest.raises((TypeError, SnapshotFailed), match="until all members are upgraded"):
        saved(store)
    adapter_of(store).time.release = RELEASE_0_4
    carts = store_of(RELEASE_0_4, saved(store)).carts
    assert (carts["ann"], type(carts["bob"])) == ({1: 2}, Table)


def test_a_shared_object_in_a_first_row_is_reported(caplog: pytest.LogCaptureFixture) -> None:
    store = Store()
    store.carts = Table({1: Cart([Line()] * 2)})
    saved(store)
    assert "has one object in several places" in caplog.text


def test_a_table_in_a_result_has_copies_and_a_call_cannot_have_references() -> None:
    store = Store()
    apply(store, "change", step="share", key=1)
    codec: ValueCodec = Store._raftyard_methods.codec
    assert codec.loads(codec.dumps(store.carts))[1] == Cart([Line(1)], {0: Line(1)})
    with pytest.raises(Exception, match="cannot be decoded"):
        codec.loads('{"$":"graph","$":["0","[]"]}')


def test_the_stored_sample_with_a_graph_is_read_and_shown() -> None:
    data = (STORED / "table-4.txt").read_bytes()
    store = store_of(RELEASE_0_4, data)
    assert saved(store) == data
    assert loads_untagged(data.decode())["carts"]["ann"]["lines"] == [{"cart": None, "count": 1}]
    apply(store, "change", step="count", key="ann")
    assert store.counts() == {"ann": [2]}
