"""Searches in long JSON texts."""

import pytest

from consensus.codec.pieces import nests_deeper


@pytest.mark.parametrize("length", [0, 100_000])
def test_the_depth_of_a_call_does_not_depend_on_its_length(length):
    text = b'"' + b"x" * length + b'"'
    deep = b'[{"a":' * 50 + text + b"}]" * 50
    assert not nests_deeper(deep, 100) and nests_deeper(b"[" + deep + b"]", 100)
    assert not nests_deeper(b"[" + b"[]," * 200 + text + b"]", 100)
