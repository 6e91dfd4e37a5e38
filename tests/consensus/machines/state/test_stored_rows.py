"""Groups of rows are found in a snapshot without decoding them."""

import json

import pytest

from consensus.codec import InvalidValue
from consensus.codec.state.reader import KeptGroup, read_steps
from consensus.machines.state.stored_rows import as_texts, classes_to_decode, replace_groups
from consensus.statemachine import run_steps

PAIRS = [["a],[", {"$": "]]}"}], [1.5, [[1], [2]]], ["long", "x" * 100_000], [7, 12345]]
OF_A_CLASS = '{"$":"rows","$":[[1,{"$":"class Person","$":{}}]]}'


def group_of(pairs):
    return f'{{"$":"rows","$":{json.dumps(pairs, separators=(",", ":"))}}}'


GROUP = group_of(PAIRS)


def replaced(text, size, classes=()):
    """Return the text with a list of pairs in place of each group that is kept."""
    data = text.encode()
    chunks = (data[at : at + size] for at in range(0, len(data), size))
    chunks = list(replace_groups(chunks, classes, as_texts))
    assert b"".join(chunks) == data
    return b"".join(
        f"[[{'],['.join(chunk.pairs)}]]".encode() if type(chunk) is KeptGroup else chunk
        for chunk in chunks
    ).decode()


@pytest.mark.parametrize("size", [7, 32768, 10**6])
@pytest.mark.parametrize("padding", [0, 32755, 70_000])
def test_groups_are_replaced_wherever_the_chunks_end(size, padding):
    text = f'["{"é" * padding}",{GROUP},{GROUP},{json.dumps(OF_A_CLASS)}]'
    assert json.loads(replaced(text, size)) == ["é" * padding, PAIRS, PAIRS, OF_A_CLASS]


def test_a_group_with_a_changed_class_is_kept():
    assert replaced(OF_A_CLASS, 5, ["Person"]) == OF_A_CLASS
    assert replaced(OF_A_CLASS, 5, ["Pers"]) != OF_A_CLASS


def test_a_class_is_found_if_json_escapes_its_name():
    group = OF_A_CLASS.replace("Person", r"Gr\u00f6\u00dfe")
    assert replaced(group, 5, ["Größe"]) == group


@pytest.mark.parametrize(
    "row",
    [
        "],[",
        "[",
        "]",
        '"',
        '"],["',
        "\\",
        '\\"],[',
        "][],[][",
        [[], []],
        ["]", ["["], []],
        [[1], 2],
    ],
)
def test_a_group_is_split_only_between_its_pairs(row):
    pairs = [[1, row], [row, 2], [3, row]]
    data = f"[{group_of(pairs)},{group_of(pairs)}]".encode()
    groups = [each for each in replace_groups([data], (), as_texts) if type(each) is KeptGroup]
    assert [[json.loads(f"[{pair}]") for pair in each.pairs] for each in groups] == [pairs, pairs]


def test_a_key_that_cannot_be_read_is_reported():
    data = b'{"$":"table","$":[{"$":"rows","$":[[{"$":"date","$":"no date"},1]]}]}'
    with pytest.raises(InvalidValue, match="a value of date"):
        run_steps(read_steps(replace_groups([data], (), as_texts)))


def test_an_incomplete_group_is_left_to_the_reader():
    assert replaced(GROUP[:-2], 1000) == GROUP[:-2]


def test_changed_classes_and_those_with_own_code_are_decoded():
    shapes = {"Same": {}, "Changed": {"fields": ["a"]}, "Gone": {}, "Own": {"runs_own_code": True}}
    stored = {"release": "0.8.0", "classes": shapes}
    own = {"release": "0.8.0", "classes": {"Same": {}, "Changed": {}, "Own": shapes["Own"]}}
    assert classes_to_decode(stored, own) == {"Changed", "Gone", "Own"}
    assert classes_to_decode(None, own) is None


@pytest.mark.parametrize(
    ("writer", "reader", "classes"),
    [
        ("0.7.0", "0.8.0", {"Größe"}),  # release 0.7 may have left its rows in a former shape
        ("0.8.0", "0.9.0", set()),
        ("0.8.1", "0.8.0", set()),
        ("0.9.0", "0.10.0", set()),
        ("0.9.0", "0.8.0", None),
        ("0.10.0", "0.9.0", None),
        ("0.6.0", "0.8.0", None),
        (None, "0.8.0", None),
    ],
)
def test_a_new_release_keeps_the_rows_of_its_format(writer, reader, classes):
    shapes = {"Row": {}, "Größe": {}}
    stored, own = ({"release": each, "classes": shapes} for each in (writer, reader))
    assert classes_to_decode(stored, own) == classes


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
    stored, own = ({"release": "0.8.0", "classes": {"Row": shape}} for shape in (old, new))
    assert bool(classes_to_decode(stored, own)) is is_decoded
    assert classes_to_decode(stored, own, widened=True) == {"Row"}
