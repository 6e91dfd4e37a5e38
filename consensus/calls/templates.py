"""Encodes repeated calls quickly: their check and most of their text depend only on the types."""

from __future__ import annotations

import json
import operator
from collections.abc import Callable
from typing import Any, Final

import attrs

from consensus.machines.calls import Call

Template = Callable[[tuple[Any, ...]], bytes]
"""Returns the encoded call for the values of its arguments."""

_PLACEHOLDER: Final = "\0argument"
_WRITERS: Final[dict[type, Callable[[Any], str]]] = {
    int: repr,
    str: json.encoder.encode_basestring_ascii,
    float: json.dumps,
    bool: lambda value: "true" if value else "false",
    type(None): lambda _: "null",
}


def template_of(call: Call) -> Template | None:
    """Return the template of calls with the same names and types, if all arguments are scalars."""
    kinds = [*map(type, call.arguments.values())]
    if not _WRITERS.keys() >= {*kinds}:
        return None
    blank = attrs.evolve(call, arguments=dict.fromkeys(call.arguments, _PLACEHOLDER))
    parts = blank.encode(None).decode().replace("%", "%%").split(json.dumps(_PLACEHOLDER))
    if len(parts) != len(kinds) + 1:
        return None
    if {*kinds} <= {int}:
        return "%d".join(parts).encode().__mod__
    text, writers = "%s".join(parts), [_WRITERS[kind] for kind in kinds]
    return lambda values: (text % (*map(operator.call, writers, values),)).encode()
