"""Lookups in tables: their errors, their costs, and their indexes on members."""

from __future__ import annotations

import asyncio
import base64
import json
import logging
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, date, datetime
from typing import Any, ClassVar
from zoneinfo import ZoneInfo

import pydantic
import pytest

from consensus import MethodMachine, Node, Refused, Table, command, migration, proxy, query
from consensus.codec.reading.fields import FieldReader
from consensus.codec.table import index, overlay, present
from consensus.engines.local import LocalEngine
from consensus.machines.adapter import adapter_of
from consensus.machines.outcomes.results import copy_result
from consensus.machines.queries import table_watches
from consensus.statemachine import run_steps
from consensus.testing.group import ReplicaGroup
from consensus.types import Position
from tests.consensus.codec.tables import built, saved
from tests.counting import lines_of

DECLARED = {"customer", "paid due"}


class Order(pydantic.BaseModel):
    customer: str
    paid: bool = False
    due: date | None = None
    tags: set[str] = set()

    @property
    def is_open(self) -> bool:
        return not self.paid


class Shop(MethodMachine, atomic=True, label="1"):
    def __init__(self) -> None:
        self.orders: Table[int, Order] = Table(indexes=["customer", ("paid", "due")])

    @command
    def place(self, number: int, order: Order) -> None:
        self.orders[number] = order

    @command
    def place_unique(self, count: int, keeps_rows: bool = False) -> None:
        kept = []
        for number in range(len(self.orders), len(self.orders) + count):
            order = Order(customer=f"c{number}")
            assert not self.orders.where(customer=order.customer)
            assert len(self.orders.where(paid=False)) == number
            self.orders[number] = order
            kept.append(order if keeps_rows else None)

    @command
    def refuse(self) -> None:
        del self.orders[1]
        raise Refused(str(len(self.orders.where(due=None))))

    @command
    def pay_all(self, customer: str) -> Mapping[int, Order]:
        for order in self.orders.where(customer=customer).values():
            order.paid = True
        return self.orders.where(paid=True).order_by("due")

    @command
    def keep_view(self, in_row: bool) -> None:
        view: Any = self.orders.where(paid=True)
        if in_row:
            self.orders[0] = view
        else:
            self.view = view

    @query
    def count(self, customer: str) -> int:
        return len(self.orders.where(customer=customer))

    @query
    def find(self, values: dict[str, Any]) -> Mapping[int, Order]:
        return self.orders.where(**values)

    @query
    def page(self, customer: str, after: str | None = None) -> Any:
        return self.orders.where(customer=customer).order_by(reverse=True).page(2, after)


class NewShop(Shop, label="2", version=2, renamed_from="Shop"):
    @migration(2)
    def copy_orders(self) -> None:
        self.orders = Table(dict(self.orders))


def filled(shop: Any) -> Any:
    for number in range(1, 7):
        shop.place(number, Order(customer="bob" if number == 6 else "ann", tags={"red"}))
    return shop


def built_on(group: ReplicaGroup, name: str) -> set[str]:
    async def indexes(node: Any) -> set[str]:
        (adapter,) = node.group.router.adapters.values()
        return built(adapter.machine.orders)

    return group.replicas[name]._run(indexes)


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"custmer": "ann"}, "Order has no field 'custmer'"),
        ({"is_open": True}, "A property is not a field"),
        ({"customer__gt": "a"}, "str has no field 'gt'"),
        ({"customer": 1}, "has a number for customer, .* some have text"),
        ({"customer": "eve", "paid": "yes"}, "has text for paid, .* some have a number"),
        ({"due": datetime(2030, 1, 1, tzinfo=UTC)}, "some have a date"),
        ({"tags": 1}, "some have text"),
        ({"tags": {"red"}}, "this set has no order"),
        ({"": 1}, "name each field"),
    ],
)
def test_a_lookup_does_not_match_nothing_by_mistake(values: dict[str, Any], message: str) -> None:
    shop = filled(Shop())
    shop.place(7, Order(customer="ann", due=date(2030, 1, 1)))
    with pytest.raises(TypeError, match=message):
        len(shop.orders.where(**values))


def test_wrong_arguments_are_refused() -> None:
    orders = filled(Shop()).orders
    for indexes in "customer", ("paid", "due"), [()], [1], [("paid", 1)]:
        with pytest.raises(TypeError, match=r"must be a list|name each field"):
            Table(indexes=indexes)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="of the same kind"):
        orders.order_by("due", start=1, stop="a")
    with pytest.raises(TypeError, match="cannot follow order_by"):
        orders.order_by("due").count_by("paid")
    with pytest.raises(TypeError, match="only one value"):
        orders.where(paid=True).where(paid=False)
    with pytest.raises(TypeError, match="no order"):
        list(orders.order_by("tags"))
    with pytest.raises(ValueError, match="at least 1"):
        orders.page(0)


def test_a_malformed_cursor_raises_value_error() -> None:
    shop = filled(Shop())
    contents: list[Any] = [[], [[]], [[1]], [[1, "NaN"]], [[-1, "a"]], [[7, 10**40]], [[2, 5]], 7]
    contents += [{"$": "tuple"}, [[9, [5, "x"]]], [[1, "1"], [1, "2"]]]
    texts = [json.dumps(content, separators=(",", ":")).encode() for content in contents]
    valid = base64.urlsafe_b64decode(shop.page("ann")[1][1:] + "==")
    start, checksum = valid[: valid.index(b"[[")], json.loads(valid)[0]
    cursors = [
        form + base64.urlsafe_b64encode(whole).decode().rstrip("=")
        for text in (*texts, b"[" * 9999)
        for form, whole in ((f"{checksum:04x}", text), ("v", start + text + b',""]'))
    ]
    for cursor in *cursors, "", "x", "é", 3, shop.page("ann")[1] + "!":
        with pytest.raises(ValueError, match="not a cursor"):
            shop.page("ann", cursor)


def test_the_cursor_of_another_order_raises_value_error() -> None:
    orders = filled(Shop()).orders
    _, cursor = orders.order_by("customer").page(2)
    with pytest.raises(ValueError, match="not a cursor"):
        orders.order_by("paid").page(2, cursor)


def test_a_class_variable_is_no_field() -> None:
    @dataclass
    class Refund:
        kind: ClassVar[str] = "refund"

    with pytest.raises(TypeError, match="has no field 'kind'"):
        len(Table({1: Refund()}).where(kind="refund"))


def test_a_count_has_both_times_of_a_repeated_hour() -> None:
    first = datetime(2026, 10, 25, 2, tzinfo=ZoneInfo("Europe/Berlin"))
    table = Table({1: {"hour": first}, 2: {"hour": first.replace(fold=1)}})
    assert table.count_by("hour") == {first: 2}


def test_a_load_names_a_declared_index_with_a_wrong_name(caplog: pytest.LogCaptureFixture) -> None:
    shop = Shop()
    shop.orders = Table(indexes=["customer", "custmer"])
    adapter: Any = adapter_of(shop)
    adapter.indexes.attach(is_checked=False)
    run_steps(adapter.prepare_restore([saved(filled(Shop()))], Position()))
    assert "no lookup can use: Order has no field 'custmer'" in caplog.text


def test_the_copy_of_a_result_does_not_follow_the_table() -> None:
    shop = filled(Shop())
    view = shop.orders.where(customer="bob")
    copies = copy_result([view, view.keys(), view.values(), view.items()])
    order = shop.orders.pop(6)
    assert [list(each) for each in copies] == [[6], [6], [order], [(6, order)]]


def test_a_row_is_removed_from_an_index_although_its_text_differs_from_its_object() -> None:
    shop = filled(Shop())
    shop.place(7, Order.model_construct(customer="\ud83d\ude00"))
    shop.place(7, Order(customer="bob"))
    assert shop.orders.count_by("customer") == {"ann": 5, "bob": 2}


def test_a_view_cannot_be_stored() -> None:
    shop = filled(Shop())
    with pytest.raises(TypeError, match=r"cannot be stored.*Table\(view\)"):
        shop.keep_view(in_row=True)
    with pytest.raises(TypeError, match=r"Shop.view.*cannot be stored.*Table\(view\)"):
        shop.keep_view(in_row=False)


def test_a_declared_index_serves_other_orders_of_where_and_counts_of_its_first_fields() -> None:
    orders = filled(Shop()).orders
    assert list(orders.where(due=None, paid=False)) == [1, 2, 3, 4, 5, 6]
    assert len(orders.where(paid=False)) == 6
    assert built(orders) == DECLARED


def test_a_table_keeps_its_declared_indexes_and_the_last_used_others() -> None:
    table = Table({1: {"a": 1}}, indexes=["a"])
    names = [f"n{number}" for number in range(present.UNDECLARED_MAX + 2)]
    for name in names:
        assert table.count_by(name) == table.count_by("n0") == {None: 1}
    assert built(table) == {"a", "n0", *names[3:]}


def test_a_refusal_keeps_the_index_that_it_has_built() -> None:
    shop = filled(Shop())
    with pytest.raises(Refused, match="5"):
        shop.refuse()
    assert built(shop.orders) == {*DECLARED, "due"}
    assert len(shop.orders.where(due=None)) == 6


def test_stored_rows_are_found_by_renamed_and_added_fields() -> None:
    def release(is_new: bool) -> Any:
        @dataclass
        class Lease:
            if is_new:
                __renamed_fields__ = {"team": "owner"}
                owner: str
                pool: str = "lan"
            else:
                team: str

        class Leases(MethodMachine):
            Row = Lease

            def __init__(self) -> None:
                self.leases = Table({} if is_new else {1: Lease("a"), 2: Lease("b")})

        return Leases()

    new = release(True)
    new.restore(saved(release(False)))
    assert list(new.leases.where(owner="b", pool="lan")) == [2]
    with pytest.raises(TypeError, match="no field 'team'"):
        len(new.leases.where(team="b"))


def test_lookups_and_inserts_in_one_command_take_linear_work(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(overlay, "SLOW_PROBES", 30 * 400)
    Shop().place_unique(400)
    assert "is slow" not in caplog.text
    assert lines_of(Shop().place_unique, 200) < 5 * lines_of(Shop().place_unique, 50)
    Shop().place_unique(400, keeps_rows=True)
    assert caplog.text.count("Keep keys instead of rows") == 1


def test_a_load_builds_the_declared_indexes_in_short_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(index, "STEP_ROWS", 10)
    source, shop = Shop(), Shop()
    source.place_unique(95)
    adapter: Any = adapter_of(shop)
    adapter.indexes.attach(is_checked=False)
    rows_by_step, entries = [0], FieldReader.entries_of_batch

    def counted(*arguments: Any) -> Any:
        rows_by_step[-1] += len(arguments[-1])
        return entries(*arguments)

    monkeypatch.setattr(FieldReader, "entries_of_batch", counted)
    for _ in adapter.prepare_restore([saved(source)], Position()):
        rows_by_step += [0]
    assert (sum(rows_by_step), max(rows_by_step)) == (95, 10)


@pytest.mark.slow
def test_members_build_declared_indexes_before_any_use(caplog: pytest.LogCaptureFixture) -> None:
    with ReplicaGroup(Shop, ports=True) as group:
        filled(group.proxy(Shop))
        group.restart()
        assert [built_on(group, name) for name in "abc"] == [DECLARED] * 3
        group.join("d")
        group.settle()
        assert built_on(group, "d") == DECLARED
        group.switch({"Shop": NewShop})
        group.settle()
        assert [built_on(group, name) for name in "abc"] == [DECLARED] * 3
    assert "has built an index" not in caplog.text


class ByHand(MethodMachine, atomic=True, label="1"):
    def __init__(self) -> None:
        self.orders: Table[int, Order] = Table()
        self.by_customer: Table[tuple[str, int], None] = Table()

    @command
    def place(self, number: int, order: Order) -> None:
        self.orders[number] = order
        self.by_customer[order.customer, number] = None


class Indexed(Shop, label="2", version=2, renamed_from="ByHand"):
    __dropped__ = ["by_customer"]  # noqa: RUF012

    @migration(2)
    def remove_second_table(self) -> None:
        del self.by_customer  # type: ignore[attr-defined]

    @query
    def attributes(self) -> list[str]:
        return [name for name, value in vars(self).items() if isinstance(value, Table)]


@pytest.mark.slow
@pytest.mark.drill("TABLES.md#replace-a-hand-written-index")
def test_an_index_replaces_a_second_table() -> None:
    with ReplicaGroup(ByHand) as group:
        filled(group.proxy(ByHand))
        group.switch({"ByHand": Indexed})
        shop = group.proxy(Indexed)
        shop.place(7, Order(customer="bob"))
        assert list(shop.find({"customer": "bob"})) == [6, 7]
        assert shop.attributes() == ["orders"]


@pytest.mark.slow
@pytest.mark.parametrize("is_remote", [False, True])
def test_views_arrive_as_dictionaries(is_remote: bool, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING)
    with ReplicaGroup(Shop, size=1, ports=True) as group:
        shop = filled(proxy(group.client(), Shop) if is_remote else group.proxy(Shop))
        rows, cursor = shop.page("ann")
        assert (type(rows), list(rows)) == (dict, [5, 4])
        assert rows[5] == Order(customer="ann", tags={"red"})
        assert list(rows[5].model_dump()) == ["customer", "paid", "due", "tags"]
        group.restart()
        assert list(shop.page("ann", cursor)[0]) == [3, 2]
        assert shop.pay_all("bob") == {6: Order(customer="bob", tags={"red"}, paid=True)}
        assert "has built an index" not in caplog.text

        assert shop.find({"due": date(2030, 1, 1)}) == {}
        assert caplog.text.count("self.orders = Table(indexes=['due'])") == 1
        with pytest.raises(TypeError, match="no field 'custmer'") as raised:
            shop.find({"custmer": "ann"})
        assert "not supported" not in str(raised.value)
        assert "indexes=['custmer']" not in caplog.text


async def test_the_watch_of_an_element_repeats_only_for_that_element() -> None:
    async def is_woken(number: int, tags: set[str]) -> bool:
        with table_watches.WatchedQuery() as watched:
            await shop.find.aio({"tags": "red"})
        task = asyncio.create_task(watched.sleep(lambda _: asyncio.Future[int](), 0))
        await asyncio.sleep(0)
        await shop.place.aio(number, Order(customer="ann", tags=tags))
        table_watches._by_machine[id(machine)]._compare()
        await asyncio.sleep(0)
        has_ended = not task.cancel()
        await asyncio.wait([task])
        return has_ended

    async with Node(machine := Shop(), LocalEngine()) as node:
        shop = proxy(node, Shop)
        changes = [(1, {"blue"}), (1, {"blue", "red"}), (2, set()), (1, set[str]())]
        assert [await is_woken(*each) for each in changes] == [False, True, False, True]


async def test_a_watch_repeats_only_for_its_part() -> None:
    async def never(index: int) -> int:
        return await asyncio.Future[int]()

    async def woken_by(number: int, customer: str, paid: bool = False) -> set[str]:
        tasks = {}
        for name in "count", "page":
            with table_watches.WatchedQuery() as watched:
                await getattr(shop, name).aio("ann")
            tasks[name] = asyncio.create_task(watched.sleep(never, 0))
        await asyncio.sleep(0)
        await shop.place.aio(number, Order(customer=customer, paid=paid))
        table_watches._by_machine[id(machine)]._compare()
        await asyncio.sleep(0)
        woken = {name for name, task in tasks.items() if not task.cancel()}
        await asyncio.wait(tasks.values())
        return woken

    async with Node(machine := Shop(), LocalEngine()) as node:
        shop = proxy(node, Shop)
        for number in range(1, 6):
            await shop.place.aio(number, Order(customer="ann"))
        assert await woken_by(9, "bob") == set()
        assert await woken_by(1, "ann", paid=True) == set()
        assert await woken_by(4, "ann", paid=True) == {"page"}
        assert await woken_by(0, "ann") == {"count"}
        assert await woken_by(9, "ann") == {"count", "page"}
        assert await woken_by(9, "bob") == {"count", "page"}
