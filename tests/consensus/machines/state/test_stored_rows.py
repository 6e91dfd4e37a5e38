"""Groups of rows are found in a snapshot without decoding them."""

import json

import pytest

from consensus.machines.state.stored_rows import classes_to_decode, replace_groups

PAIRS = [["a],[", {"$": "]]}"}], [1.5, [[1], [2]]], ["long", "x" * 100_000], [7, 12345]]
GROUP = f'{{"$":"rows","$":{json.dumps(PAIRS, separators=(",", ":"))}}}'
OF_A_CLASS = '{"$":"rows","$":[[1,{"$":"class Person","$":{}}]]}'


def replaced(text, size, classes=()):
    data = text.encode()
    chunks = (data[at : at + size] for at in range(0, len(data), size))

    def as_pairs(keys, rows):
        return json.dumps([[*map(json.loads, pair)] for pair in zip(keys, rows, strict=True)])

    return b"".join(replace_groups(chunks, classes, as_pairs)).decode()


@pytest.mark.parametrize("size", [7, 32768, 10**6])
@pytest.mark.parametrize("padding", [0, 32755, 70_000])
def test_groups_are_replaced_wherever_the_chunks_end(size, padding):
    text = f'["{"é" * padding}",{GROUP},{GROUP},{json.dumps(OF_A_CLASS)}]'
    assert json.loads(replaced(text, size)) == ["é" * padding, PAIRS, PAIRS, OF_A_CLASS]


def test_a_group_with_a_changed_class_is_kept():
    assert replaced(OF_A_CLASS, 5, ["Person"]) == OF_A_CLASS
    assert replaced(OF_A_CLASS, 5, ["Pers"]) != OF_A_CLASS


def test_an_incomplete_group_is_left_to_the_reader():
    assert replaced(GROUP[:-2], 1000) == GROUP[:-2]


def test_changed_classes_and_those_with_own_code_are_decoded():
    shapes = {"Same": {}, "Changed": {"fields": ["a"]}, "Gone": {}, "Own": {"runs_own_code": True}}
    stored = {"release": "1", "classes": shapes}
    own = {"release": "1", "classes": {"Same": {}, "Changed": {}, "Own": shapes["Own"]}}
    assert classes_to_decode(stored, own) == {"Changed", "Gone", "Own"}
    assert classes_to_decode(stored, {**own, "release": "2"}) is None
    assert classes_to_decode(None, own) is None


@pytest.mark.parametrize(
    ("old", "new", "is_decoded"),
    [
        ({"types": {"a": ["str"]}}, {"types": {"a": ["NoneType", "str"]}}, False),
        ({"types": {"a": ["str"]}}, {"types": {}}, False),
        ({"types": {"a": ["int", "str"]}}, {"types": {"a": ["str"]}}, True),
        ({"types": {}, "fields": ["a"]}, {"types": {"b": ["str"]}, "fields": ["a", "b"]}, True),
        ({"members": {"A": 1}}, {"members": {"A": 1, "B": 2}}, False),
        ({"members": {"A": 1}}, {"members": {"B": 1, "A": 2}}, True),
        ({"members": {"A": 1}}, {"fields": ["A"]}, True),
    ],
)
def test_a_class_that_only_accepts_more_values_keeps_its_texts(old, new, is_decoded):
    stored, own = ({"release": "1", "classes": {"Row": shape}} for shape in (old, new))
    assert bool(classes_to_decode(stored, own)) is is_decoded
    assert classes_to_decode(stored, own, widened=True) == {"Row"}
