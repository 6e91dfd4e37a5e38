"""The first stage of snapshots and hashes: one pass, after which the state may change."""

import gc
import os
from collections import deque
from dataclasses import dataclass
from datetime import date
from typing import Any, NamedTuple

import pytest

from consensus import MethodMachine
from consensus.codec.pieces import no_garbage_collection
from consensus.codec.state.children import grouped
from consensus.codec.state.hashing import hash_steps
from consensus.codec.state.sharing import SharedObjects
from consensus.codec.state.snapshot import JsonSnapshot
from consensus.statemachine import run_steps


@dataclass
class Row:
    number: int
    content: Any
    day: date = date(2030, 1, 1)


class Rounded(Row):
    def __getattribute__(self, name):
        value = super().__getattribute__(name)
        return round(value) if name == "content" else value


class Point(NamedTuple):
    x: int
    y: int


class Machine(MethodMachine):
    pass


CODEC = Machine._raftyard_methods.codec
CONTENTS = {
    "list": (lambda: [1], lambda content: content.append(2)),
    "nested": (lambda: ({"a": {1}},), lambda content: content[0]["a"].add(2)),
    "bytearray": (lambda: bytearray(b"a"), bytearray.clear),
    "deque": (lambda: deque([date.min]), deque.clear),
    "record": (lambda: Row(0, None), lambda content: setattr(content, "number", 1)),
}
COLLECTIONS = {
    "list": list,
    "dict": lambda rows: dict(enumerate(rows)),
    "names": lambda rows: {str(number): row for number, row in enumerate(rows)},
}


def restored(snapshot):
    return CODEC.loads(b"".join(snapshot.chunks()).decode())


@pytest.mark.parametrize("collect", COLLECTIONS.values(), ids=COLLECTIONS)
@pytest.mark.parametrize(("create", "change"), CONTENTS.values(), ids=CONTENTS)
def test_later_changes_reach_neither_snapshot_nor_hash(collect, create, change):
    rows, same = ([Row(number, create()) for number in range(600)] for _ in range(2))
    state, expected = {"rows": collect(rows)}, {"rows": collect(same)}
    (snapshot := JsonSnapshot("M", state, CODEC)).freeze()
    hashes = run_steps(hash_steps(state, CODEC, defer=True))
    for row in rows:
        change(row.content)
        row.number = -1
    state["rows"].clear()
    assert restored(snapshot) == expected
    assert hashes == run_steps(hash_steps(expected, CODEC)) != run_steps(hash_steps(state, CODEC))


@pytest.mark.slow_variants
@pytest.mark.parametrize("collect", COLLECTIONS.values(), ids=COLLECTIONS)
@pytest.mark.parametrize("places", [(0, 1), (0, 999), (998, 999)], ids=str)
@pytest.mark.parametrize("what", ["record", "content", "inside a tuple"])
def test_an_object_with_exactly_two_references_stays_one(collect, places, what):
    def state():
        rows = [Row(number, ([],)) for number in range(1000)]
        if what == "record":
            rows[second] = rows[first]
        else:
            content = rows[first].content
            rows[second].content = content if what == "content" else (content[0],)
        return {"rows": collect(rows)}

    first, second = places
    rows = restored(JsonSnapshot("M", state(), CODEC))["rows"]
    rows = list(rows.values()) if type(rows) is dict else rows
    assert rows[first].content[0] is rows[second].content[0]
    assert (rows[first] is rows[second]) == (what == "record")
    assert len({id(row.content[0]) for row in rows}) == 999


def test_only_a_shared_mutable_object_causes_a_second_pass(monkeypatch):
    searches, search = [], SharedObjects.search
    monkeypatch.setattr(SharedObjects, "search", lambda *args: searches.append(1) or search(*args))
    constant = (1, ("a",))
    rows = [Row(number, [constant]) for number in range(1000)]
    assert restored(JsonSnapshot("M", {"rows": rows}, CODEC)) == {"rows": rows}
    assert not searches
    JsonSnapshot("M", {"rows": rows, "last": rows[-1]}, CODEC).freeze()
    assert searches


def test_records_with_other_attributes_keep_them_in_their_order():
    rows = [Row(number, None) for number in range(1000)]
    rows[300].extra = 1
    vars(rows[700]).update({"a,b": 1})
    found = restored(JsonSnapshot("M", {"rows": rows}, CODEC))["rows"]
    assert [list(vars(row).items()) for row in found] == [list(vars(row).items()) for row in rows]


def test_columns_hold_stored_values_and_not_those_of_getters():
    rows = [Rounded(number, 0.25) for number in range(1000)]
    assert {vars(row)["content"] for row in restored(JsonSnapshot("M", [rows], CODEC))[0]} == {0.25}
    points = JsonSnapshot("M", [[Point(number, 0) for number in range(1000)]], CODEC)
    assert b"columns class Point" in b"".join(points.chunks())


@pytest.mark.parametrize("tail", [[], [1], [1, "a"], ["a"], [None, 1, "a", 2]], ids=str)
@pytest.mark.parametrize("pattern", [[1], [1, "a"], [1, "a", 2], [1, 2, "a", 1.5]], ids=str)
def test_objects_are_grouped_by_type_whether_or_not_the_types_repeat(pattern, tail):
    objects = pattern * 100 + tail
    types = list(map(type, objects))
    expected = [
        (kind, [each for each in objects if type(each) is kind]) for kind in dict.fromkeys(types)
    ]
    assert [(group.kind, group.objects) for group in grouped(objects, types)] == expected


@pytest.mark.parametrize("end", ["close", "freeze", "release"])
def test_garbage_collection_resumes_after_an_abandoned_snapshot(end):
    snapshot = JsonSnapshot("M", {"rows": list(range(50_000))}, CODEC)
    next(steps := snapshot.freeze_steps())
    assert not gc.isenabled()
    getattr(steps if end == "close" else snapshot, end)()
    assert gc.isenabled()


def test_garbage_collection_resumes_after_an_abandoned_hash():
    steps = hash_steps({"rows": list(range(50_000))}, CODEC, defer=True)
    next(steps)
    assert not gc.isenabled()
    steps.close()
    assert gc.isenabled()


@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_a_child_that_is_forked_meanwhile_collects_garbage():
    with no_garbage_collection():
        if not (child := os.fork()):
            os._exit(0 if gc.isenabled() else 1)
        assert not gc.isenabled()
    assert os.waitpid(child, 0)[1] == 0 and gc.isenabled()
