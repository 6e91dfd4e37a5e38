"""``POST /browse`` returns one page of a member's state."""

from __future__ import annotations

import enum
from collections import defaultdict, deque
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID

import httpx
import pytest

from consensus import MethodMachine, Replica, Table, command
from consensus.launcher.ports import free_addresses
from statemachines import Counter
from statemachines.sqlite import SqliteMachine

COUNT = 120
ID = UUID(int=7)
DAY = date(2030, 1, 31)
KEYS = [DAY, datetime(2030, 1, 31, 8, tzinfo=UTC), "a b", "7", "it's", b"x", Decimal("0.10")]
KEYS += [("a, b", 1), (DAY, ID, "it's"), ("alone",)]


class Colour(enum.Enum):
    RED = 1


class Point(NamedTuple):
    x: int
    y: int


@dataclass
class Order:
    total: Decimal
    colour: Colour
    lines: list[Point]


class Shop(MethodMachine):
    def __init__(self) -> None:
        self.orders: Table[int, Order] = Table()
        self.leases = Table({n: {"owner": {"team": f"t{n % 50}"}} for n in range(COUNT)})
        self.first_rows = Table({(str(n // 10), n): n for n in range(COUNT)})
        self.by_name = {f"n{n}": n for n in range(COUNT)}
        self.numbers = list(range(COUNT))
        self.waiting = deque(range(COUNT))
        self.by_id = {ID: "seven", 1: "number", "1": "text", (1, "a"): "pair"}
        self.by_any = {key: str(number) for number, key in enumerate([7, *KEYS])}
        self.by_day = Table({(DAY, "tea"): "1"})
        self.counts: defaultdict[str, int] = defaultdict(int)
        self.long = "\x1b\u202e" + "x" * 200_000
        self.huge = 1 << 5000

    @command
    def fill(self) -> None:
        for number in range(COUNT):
            self.orders[number] = Order(Decimal("1.50"), Colour.RED, [Point(number, 2)])


class Notes(SqliteMachine):
    migrations = (
        '''CREATE TABLE notes (id INTEGER PRIMARY KEY, "a ""b""" TEXT, data BLOB);
        CREATE TABLE pairs (a TEXT, b BLOB, PRIMARY KEY (b, a)) WITHOUT ROWID;
        CREATE TABLE users (name TEXT PRIMARY KEY); INSERT INTO users VALUES ('b c'), ('1');
        CREATE TABLE nulls (name TEXT PRIMARY KEY); INSERT INTO nulls VALUES (NULL), (NULL)''',
    )

    @command
    def fill(self) -> None:
        self.db.executemany("INSERT INTO notes VALUES (?, 'x', NULL)", zip(range(COUNT)))
        self.db.execute("UPDATE notes SET data = zeroblob(5000) WHERE id = 3")
        pairs = [(f"{n:03}", bytes([n // 7])) for n in range(COUNT)]
        self.db.executemany("INSERT INTO pairs VALUES (?, ?)", pairs)


@pytest.fixture(scope="module")
def browse(tmp_path_factory):
    peer, address = free_addresses(2)
    replica = Replica(peer, [], tmp_path_factory.mktemp("member"), client_address=address)
    machines = replica.replicate(Shop(), "shop"), replica.replicate(Notes(), "notes")
    replica.replicate(Counter(), "visits")
    with replica, httpx.Client(base_url=f"http://{address}", trust_env=False) as http:
        for machine in machines:
            machine.fill()
        yield lambda *path, **fields: http.post("/browse", json={"path": path, **fields}).json()


def all_rows(browse, *path: str, **fields: Any) -> list[dict[str, Any]]:
    pages = [browse(*path, **fields)]
    while pages[-1].get("next") is not None:
        pages.append(browse(*path, **fields, start=pages[-1]["next"]))
    assert "next" in pages[-1], f"{path}: {pages[-1].get('message')}"
    assert max(len(page["rows"]) for page in pages) <= 50
    return [row for page in pages for row in page["rows"]]


def values(browse, *path: str) -> dict[str, str]:
    return {row["key"]: row["value"] for row in all_rows(browse, *path)}


def test_the_first_pages_list_machines_attributes_and_tables(browse):
    assert values(browse) == {"shop": "Shop", "notes": "Notes", "visits": "Counter"}
    assert values(browse, "shop")["orders"] == "Table of 120"
    assert (
        values(browse, "notes").items() >= {"notes": "table of 120", "users": "table of 2"}.items()
    )
    assert "0" in values(browse, "visits").values()


@pytest.mark.parametrize(
    "path",
    [
        *(("shop", name) for name in ("orders", "first_rows", "by_name", "numbers", "waiting")),
        *(("notes", name) for name in ("notes", "pairs")),
    ],
    ids=".".join,
)
def test_pages_have_each_row_once_in_both_directions(browse, path):
    rows = all_rows(browse, *path)
    assert len({row["key"] for row in rows}) == len(rows) == COUNT
    assert all_rows(browse, *path, reverse=True) == rows[::-1]
    assert browse(*path, rows[77]["step"])["labels"] == [*path, rows[77]["key"]]


def test_records_and_sql_rows_have_columns(browse):
    order = {"total": "1.50", "colour": "Colour.RED", "lines": "[Point of 2]"}
    assert browse("shop", "orders")["rows"][0]["fields"] == order
    assert values(browse, "shop", "orders", "5", "lines") == {"0": "Point(x=5, y=2)"}
    note = {"id": "0", "'a \"b\"'": "'x'", "data": "None"}
    assert browse("notes", "notes")["rows"][0]["fields"] == note


def test_a_key_can_be_typed_as_it_is_shown(browse):
    typed = {str(ID): "'seven'", "1": "'number'", '"1"': "'text'", '[1, "a"]': "'pair'"}
    assert {key: browse("shop", "by_id", key)["text"] for key in typed} == typed
    assert browse("shop", "by_name", "n7")["text"] == "7"


@pytest.mark.parametrize(
    "path", ["shop.by_any", "shop.by_day", "notes.users", "notes.nulls", "notes.pairs"]
)
def test_each_key_opens_its_row(browse, path):
    rows = browse(*path.split("."))["rows"]
    opened = [browse(*path.split("."), row["key"]) for row in rows]
    assert rows and opened == [browse(*path.split("."), row["step"]) for row in rows]
    assert [page["labels"][-1] for page in opened] == [row["key"] for row in rows]


def test_a_primary_key_identifies_rows_unless_one_is_null(browse):
    assert list(values(browse, "notes", "users")) == ["'1'", "'b c'"]
    assert list(values(browse, "notes", "nulls")) == ["1", "2"]


def test_long_values_are_shortened_and_invisible_characters_are_escaped(browse):
    shown = values(browse, "shop")
    assert shown["long"].startswith(r"'\x1b\u202exx")
    assert max(map(len, shown.values())) < 200
    assert shown["huge"] == "int of 5,001 bits"
    assert 100_000 < len(browse("shop", "long")["text"]) < 100_100
    assert browse("notes", "notes", "3", "data")["summary"] == "bytes of 5,000"


@pytest.mark.parametrize(
    "path",
    [
        ("shop", "counts", "absent"),
        ("shop", "orders", "[[]]"),
        ("shop", "orders", '{"$":"dict","$":7}'),
        ("shop", "numbers", "-1"),
        ("shop", "numbers", "9" * 30),
        ("shop", "numbers", "null"),
        ("shop", "huge", "0"),
        ("notes", "notes", "null"),
        ("notes", "notes", "[1, 2]"),
        ("notes", "notes", "9" * 30),
        ("notes", "pairs", "1"),
        ("notes", "sqlite_schema"),
    ],
    ids=".".join,
)
def test_a_missing_item_is_an_error_and_is_not_created(browse, path):
    assert "has no item" in browse(*path)["message"]
    assert values(browse, "shop", "counts") == {}


def test_a_page_of_a_table_decodes_only_its_rows(browse, monkeypatch):
    read, get_row = [], Table.__getitem__
    monkeypatch.setattr(Table, "__getitem__", lambda it, key: read.append(key) or get_row(it, key))
    rows = browse("shop", "orders", start="60")["rows"]
    assert read == list(range(60, 60 + len(rows) + 1))


def keys_where(browse, field: str, value: str, *path: str, **fields: Any) -> list[str]:
    rows = all_rows(browse, *(path or ("shop", "orders")), field=field, value=value, **fields)
    return [row["key"] for row in rows]


@pytest.mark.parametrize(
    ("field", "value", "count"),
    [
        *(("colour", typed, COUNT) for typed in ("RED", "Colour.RED", "1")),
        *(("total", typed, COUNT) for typed in ("1.50", "1.5")),
        *(("total", typed, 0) for typed in ("1", "", "sNaN", "1e999999999999999999999", "RED")),
        ("absent", "None", 0),
        ("total.absent", "1.5", 0),
    ],
)
def test_a_filter_takes_a_value_as_it_is_shown_or_shorter(browse, field, value, count):
    assert len(keys_where(browse, field, value)) == count


def test_a_filter_reads_nested_fields_and_whole_sql_tables(browse):
    assert keys_where(browse, "owner.team", "t7", "shop", "leases") == ["7", "57", "107"]
    assert keys_where(browse, "id", "117", "notes", "notes") == ["117"]
    assert keys_where(browse, "a", "'003'", "notes", "pairs", reverse=True) == [r"(b'\x00', '003')"]
    assert len(keys_where(browse, "data", "none", "notes", "notes")) == COUNT - 1
    assert not browse("shop", "orders", field="absent", value="")["has_field"]
    assert "must be texts" in browse("shop", "orders", field=["total"])["message"]


@pytest.mark.parametrize("reverse", [False, True])
def test_a_filter_continues_after_its_time_and_builds_no_index(browse, monkeypatch, reverse):
    monkeypatch.setattr("consensus.hosting.ports.browsing.LOOP_WORK_S", -1)
    seen, get_row = [], Table.__getitem__
    monkeypatch.setattr(Table, "__getitem__", lambda it, k: seen.append(it) or get_row(it, k))
    first = browse("shop", "leases", field="owner.team", value="t7", reverse=reverse)
    assert (first["rows"], first["examined"], first["has_field"]) == ([], 1, True)
    found = keys_where(browse, "owner.team", "t7", "shop", "leases", reverse=reverse)
    assert sorted(found) == ["107", "57", "7"]
    assert not getattr(seen[0]._rows, "indexes", None)
