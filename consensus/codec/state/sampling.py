"""A quick search for values that cannot be stored, in a state of any size."""

from __future__ import annotations

from collections import defaultdict
from typing import Any, Final

from consensus.codec.cycles import empty_text
from consensus.codec.errors import at_step, in_state
from consensus.codec.plain import SCALARS
from consensus.codec.state.children import CONTAINERS, has_children, sample_of
from consensus.codec.table.mapping import Table
from consensus.codec.tags import factory_name, split
from consensus.codec.values import ValueCodec

_OBJECTS_MAX: Final = 500
_DEPTH_MAX: Final = 50
_UNCHECKED: Final = SCALARS | {bytes, bytearray}


def check_sample(state: Any, codec: ValueCodec, *, attributes: bool = True) -> None:
    """Check the last and the first items of the containers in each attribute.

    Raises:
        TypeError: one of them cannot be stored.
    """
    named = attributes and isinstance(state, dict)
    for name, value in state.items() if named else [("", state)]:
        with in_state(f".{name}" if named else ""):
            _check(value, codec, dict(codec.owner), ())


def _check(value: Any, codec: ValueCodec, seen: dict[int, Any], outer: tuple[int, ...]) -> None:
    kind = codec.stored_type(type(value))
    if id(value) in outer:
        empty_text(codec, value)
    if (
        kind in _UNCHECKED
        or id(value) in seen
        or len(seen) >= _OBJECTS_MAX
        or len(outer) > _DEPTH_MAX
    ):
        return
    seen[id(value)] = value
    if kind is defaultdict:
        factory_name(codec, value)
    elif kind is Table:
        codec.rows_of(value)
    elif kind not in CONTAINERS:
        _, content = split(codec, value)
        if not has_children(kind, codec):
            codec.text(content)
    for step, child in sample_of(value, codec):
        if type(child) not in SCALARS:
            with at_step(step):
                _check(child, codec, seen, (*outer, id(value)))
