"""Long JSON texts."""

from collections import OrderedDict
from http import HTTPStatus

import pytest

from consensus.codec.pieces import nests_deeper
from consensus.codec.plain import dumps_json, plain_text


@pytest.mark.parametrize("length", [0, 100_000])
def test_the_depth_of_a_call_does_not_depend_on_its_length(length):
    text = b'"' + b"x" * length + b'"'
    deep = b'[{"a":' * 50 + text + b"}]" * 50
    assert not nests_deeper(deep, 100) and nests_deeper(b"[" + deep + b"]", 100)
    assert not nests_deeper(b"[" + b"[]," * 200 + text + b"]", 100)


@pytest.mark.parametrize(
    ("item", "is_plain"),
    [
        ([1, "é", 0.5, None, True, {"a": [{}]}], True),
        ("\N{GRINNING FACE}", True),
        (float("inf"), True),
        (float("nan"), False),
        ("\ud83d\ude00", False),
        ((1, 2), False),
        ({1: 2}, False),
        ([{"a": {None: 2}}], False),
        ({"a": [OrderedDict()]}, False),
        (HTTPStatus.OK, False),
    ],
    ids=ascii,
)
def test_a_long_list_is_plain_only_if_json_returns_it_unchanged(item, is_plain):
    value = [[item] for _ in range(100)]
    assert plain_text(value) == (dumps_json(value) if is_plain else None)
