"""A lookup gives the rows of a plain loop or raises, whichever indexes and source files exist."""

from __future__ import annotations

import importlib
import linecache
import random
from pathlib import PurePosixPath
from typing import Any

import pytest

from consensus import Table, command, query
from consensus.codec.table import index
from consensus.machines.adapter import adapter_of
from consensus.machines.signatures.encoding import Call
from tests.consensus.codec.table.mistakes import (
    NOON,
    PROGRAM,
    RIGHT,
    SORTABLE,
    UNSORTABLE,
    VALUES,
    WRONG_NAMES,
    Card,
    CardStatus,
    Declared,
    Line,
    Paid,
    Transfer,
    TransferStatus,
    Undeclared,
    loop,
    new_row,
)
from tests.consensus.codec.tables import built
from tests.counting import lines_of


@pytest.mark.slow_variants
@pytest.mark.parametrize("kind", [Declared, Undeclared])
def test_a_lookup_gives_the_rows_of_a_loop_or_raises(kind: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr("consensus.codec.table.row_classes.SAMPLE_ROWS", 1)
    rng, rows, refusals = random.Random(1), dict[int, Any](), 0
    machines = [kind(), kind(["name", ("tags", "status"), ("lines.item", "lines.name", "at")])]
    for _ in range(600):
        equal = {name: rng.choice(RIGHT[name]) for name in rng.sample([*RIGHT], rng.randrange(3))}
        ordered = rng.sample(SORTABLE, rng.randrange(3))
        mistake = rng.choice(["", "", "name", "order", "value"])
        if mistake == "name":
            equal[rng.choice(WRONG_NAMES)] = rng.choice(VALUES)
        elif mistake == "order":
            ordered.append(rng.choice(UNSORTABLE + WRONG_NAMES))
        elif mistake == "value":
            equal[rng.choice([*RIGHT])] = rng.choice(VALUES)
        key, row = rng.randrange(4), new_row(rng) if rng.random() < 0.6 else None
        rows[key] = row
        rows = {key: row for key, row in rows.items() if row is not None}
        outcomes = [machine.put(key, row, (equal, ordered)) for machine in machines]
        outcomes += [machine.look(equal, ordered) for machine in machines]
        found = outcomes[0]
        assert outcomes == [found] * 4
        if isinstance(found, str):
            assert mistake, found
            refusals += mistake == "value"
        else:
            assert mistake in ("", "value") or (kind is Undeclared and not rows)
            assert found == loop(rows, equal, ordered)
    assert refusals > 20


def test_a_wrong_name_builds_no_index(monkeypatch: pytest.MonkeyPatch) -> None:
    machine = Undeclared()
    machine.put(1, Transfer("a", TransferStatus.NEW, set()))
    monkeypatch.delattr(index, "build_steps")
    assert "GiftCard | Transfer has no field 'host'" in machine.look({"host": "a"})
    assert "path have no order" in machine.look({}, ["path"])


def test_the_first_rows_justify_what_the_annotations_lack() -> None:
    machine, card = Declared(), Card(7, CardStatus.NEW, [])  # type: ignore[arg-type]
    vars(card)["removed"] = 1
    machine.put(1, card)
    assert machine.look({"name": 7, "removed": 1}) == [1]


def test_a_row_of_another_class_justifies_a_name_wherever_it_is() -> None:
    table: Table[int, Any] = Table({n: Paid("a", "b") for n in range(200)})
    table[1000] = {"other": 1}
    assert list(table.where(other=1)) == [1000]
    del table[1000]
    with pytest.raises(TypeError, match="Paid has no field 'other'"):
        list(table.where(other=1))


def test_an_ordinary_class_lacks_its_former_names_and_its_properties() -> None:
    class Note:
        __renamed_fields__ = {"body": "text"}  # noqa: RUF012
        size = property(len)

    assert list(Table({1: Note()}).where(text=None)) == [1]
    for name in "body", "size":
        with pytest.raises(TypeError, match="Note has no field"):
            list(Table({1: Note()}).where(**{name: 1}))


def test_an_import_with_a_lookup_in_lists_takes_linear_work() -> None:
    def add(count: int) -> None:
        table: Table[int, Card] = Table()
        for number in range(count):
            assert not table.where(lines__item=str(number))
            table[number] = Card("a", CardStatus.NEW, [Line(item=str(number))])

    assert lines_of(add, 200) < 5 * lines_of(add, 50)


def test_an_import_with_a_lookup_for_an_absent_class_takes_linear_work() -> None:
    class Importing(Undeclared):
        @command
        def add(self, count: int) -> None:
            for number in range(count):
                self.rows[number] = Card("a", CardStatus.NEW, [])
                assert not self.rows.where(hostname="a")

    Importing().add(2)  # fills the caches
    assert lines_of(Importing().add, 200) < 5 * lines_of(Importing().add, 50)


def test_a_lookup_follows_a_list_that_changes_in_place() -> None:
    table = Table({1: Card("a", CardStatus.NEW, [])})
    lines = table[1].lines
    assert not table.where(lines__item="a")
    lines.append(line := Line(item="a"))
    assert table.where(lines__item="a")
    del lines
    for _ in range(500):  # the table stops examining what only it refers to
        assert table.count_by("lines.item") == {"a": 1}
    line.item = "b"
    assert table.count_by("lines.item") == {"b": 1}


def test_a_lookup_follows_a_set_that_changes_in_place() -> None:
    tags: set[str] = set()
    table = Table({1: Transfer("a", TransferStatus.NEW, tags)})
    assert not table.where(tags="a")
    tags.add("a")
    assert table.where(tags="a")


def test_dictionaries_are_not_sorted_by_values_without_an_order() -> None:
    with pytest.raises(TypeError, match="have no order"):
        list(Table({1: {"path": PurePosixPath("a")}, 2: {}}).order_by("path"))
    assert list(Table({1: {"year": [1]}, 2: {"year": 1}}).order_by("year")) == [2, 1]
    with pytest.raises(TypeError, match="reverse is True or False"):
        Table[int, Any]().order_by("a", "b", reverse=(False, True))  # type: ignore[arg-type]


def test_a_declared_index_narrows_a_lookup() -> None:
    def work(size: int, equal: dict[str, Any]) -> int:
        machine = Undeclared(["name"])
        machine.rows.update({n: Card(f"c{n // 5}", CardStatus.NEW, []) for n in range(size)})
        machine.put(size, None)
        machine.look(equal)
        machine.put(0, None)
        lines: int = lines_of(machine.look, equal)
        assert built(machine.rows) == {"name"}
        return lines

    for equal in {"name": "c7", "status": CardStatus.NEW, "size": 0}, {"unknown": 1}:
        assert work(600, equal) < 1.2 * work(150, equal)


def test_a_page_that_a_query_has_kept_omits_a_removed_row() -> None:
    kept: list[Any] = []

    class Keeping(Undeclared):
        @query
        def first(self) -> Any:
            kept.append(self.rows.order_by("name").page(9)[0])
            return kept[0].keys()

    machine: Any = Keeping()
    for key in 1, 2, 3:
        machine.put(key, Card("a", CardStatus.NEW, []))
    call = Call("first", {}, encode_result=True).encode(machine._raftyard_methods.codec)
    assert machine.query(call).text == "[1,2,3]"
    machine.put(2, None)
    assert machine.query(call).text == "[1,3]"


def test_lookups_that_filter_many_rows_get_their_index() -> None:
    table = Table({n: {"a": n % 8, "b": 1} for n in range(1000)}, indexes=["a"])
    for _ in range(4):
        assert built(table) == {"a"}
        assert len(table.where(a=1, b=1)) == 125
    assert built(table) == {"a", "a b"}


@pytest.fixture
def bank(tmp_path: Any, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a function that starts the program, and then perhaps removes its source."""
    monkeypatch.syspath_prepend(tmp_path)

    def start(label: str, has_source: bool) -> Any:
        path = tmp_path / f"bank_{tmp_path.name}_{has_source}.py"
        path.write_text(PROGRAM.replace("LABEL", label))
        importlib.invalidate_caches()
        module = importlib.import_module(path.stem)
        machine = module.Bank()
        if not has_source:
            path.unlink()
            linecache.clearcache()
        adapter: Any = adapter_of(machine)
        adapter.indexes.attach(is_checked=False)
        return machine

    return start


@pytest.mark.parametrize("has_source", [True, False])
def test_a_source_label_lets_the_annotation_in_init_count(bank: Any, has_source: bool) -> None:
    assert bank("source_label(__name__)", has_source).count("iban") == 0


@pytest.mark.parametrize("has_source", [True, False])
def test_with_another_label_the_field_of_an_absent_class_causes_one_warning(
    bank: Any, has_source: bool, caplog: pytest.LogCaptureFixture
) -> None:
    machine = bank("'1'", has_source)
    assert [machine.count("iban"), machine.count("iban")] == [0, 0]
    assert caplog.text.count("Card has no field 'iban'") == 1


@pytest.mark.parametrize("name", ["bic", "holder", "fee", "city"])
def test_with_another_label_unknown_former_computed_and_inner_names_raise(
    bank: Any, name: str
) -> None:
    with pytest.raises(TypeError, match=f"Card has no field '{name}'"):
        bank("'1'", True).count(name)


def test_only_an_annotation_refuses_the_field_of_an_event() -> None:
    row, lookup = Transfer("a", TransferStatus.NEW, set()), [{"hostname": "a"}]
    assert "has no field 'hostname'" in Declared().put(1, row, lookup)
    assert Undeclared().put(1, row, lookup) == []


def test_the_first_refusal_in_an_indexed_table_reads_only_the_first_rows() -> None:
    def work(size: int) -> int:
        machine = Undeclared(["name"])
        machine.rows.update({n: Card(f"c{n}", CardStatus.NEW, []) for n in range(size)})
        machine.put(size, None)
        return int(lines_of(machine.look, {"unknown": 1}))

    work(1)  # fills the caches
    assert work(1200) < 1.02 * work(150)


@pytest.mark.parametrize("is_built_first", [True, False])
def test_an_index_notices_a_late_row_of_another_class(is_built_first: bool) -> None:
    machine: Any = Undeclared(["day"] if is_built_first else None)
    machine.rows.update({n: Card("a", CardStatus.NEW, []) for n in range(300)})
    machine.put(300, None)
    machine.put(299, {"other": 1})
    assert machine.look({"day": NOON.date()}) == []
    assert machine.look({"other": 1}) == [299]
