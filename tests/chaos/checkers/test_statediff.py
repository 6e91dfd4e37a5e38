"""The parts in which snapshots differ."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import sqlite3

import pytest

from chaos.checkers.durability import check_convergence
from chaos.history.format import History, MemberState
from consensus import MethodMachine
from consensus.backup.statediff import PARTS_MAX, differing_parts


@pytest.mark.parametrize(
    ("one", "other", "path", "values"),
    [
        (b'{"a": {"x": 1, "y": 2}}', b'{"a": {"x": 1, "y": 3}}', "a['y']", ("2", "3")),
        (b'{"a": null}', b"{}", "a", ("None", "(missing)")),
        (b'{"a": [1]}', b'{"a": [1, 2]}', "a[1]", ("(missing)", "2")),
        (b"1", b"1.0", "the state", ("1", "1.0")),
        (b'"\\ud800"', b'""', "the state", (r"'\ud800'", "''")),
        (b'{"a":1,"b":1}', b'{"b":1,"a":1}', "order of the keys of the state", ("a, b", "b, a")),
        (b'{}\n["k", 1]\n', b'{}\n["k", 2]\n', "lines[1][1]", ("1", "2")),
        (b"\xffa", b"\xffb", "snapshot from byte 0", (r"b'\xffa'", r"b'\xffb'")),
    ],
)
def test_difference(one: bytes, other: bytes, path: str, values: tuple[str, str]) -> None:
    found = differing_parts({"n1": one, "n2": other})
    assert found == {"n1": {path: values[0]}, "n2": {path: values[1]}}


def test_equal_snapshots() -> None:
    assert differing_parts({"n1": b"[1]", "n2": b"[1]"}) == {"n1": {}, "n2": {}}
    assert differing_parts({}) == {}


def test_large_differences_are_cut() -> None:
    snapshots = {name: json.dumps(["x" * 1000 + name] * 100).encode() for name in ("n1", "n2")}
    parts = differing_parts(snapshots)["n2"]
    assert len(parts) == PARTS_MAX
    assert parts["[0]"] == "…" + "x" * 19 + "n2'"


@dataclasses.dataclass
class Seat:
    guest: str


class Theatre(MethodMachine):
    seats: dict[tuple[str, int], Seat]

    def __init__(self, guest="ann"):
        self.owner = {5: "bob", 6: guest}
        self.seats = {("A", 1): Seat(guest)}
        self.last = self.seats["A", 1]
        self.guests = {"ann", guest}


def test_python_paths_and_the_member_that_differs() -> None:
    guests = {"n1": "eve", "n2": "ann", "n3": "ann"}
    parts = differing_parts(
        {name: b"".join(Theatre(guest).snapshot().chunks()) for name, guest in guests.items()}
    )
    assert parts["n1"] == {
        "owner[6]": "'eve'",
        "seats[('A', 1)].guest": "'eve'",
        "last.guest": "'eve'",
        "'eve' in guests": "True",
    }
    states = [MemberState(name, 9, guest, parts=parts[name]) for name, guest in guests.items()]
    (finding,) = check_convergence(History(states=states)).findings
    assert finding.text.startswith("n1 differs from n2 and n3: ")


def test_databases_are_compared_by_row(tmp_path) -> None:
    for name in ("n1", "n2"):
        with contextlib.closing(sqlite3.connect(tmp_path / name)) as database, database:
            database.execute('CREATE TABLE "order" (id INTEGER PRIMARY KEY, item)')
            database.execute('INSERT INTO "order" VALUES (5, 0), (6, ?)', (name,))
    parts = differing_parts({path.name: path.read_bytes() for path in tmp_path.iterdir()})
    assert parts["n2"] == {"order[6].item": "'n2'"}
