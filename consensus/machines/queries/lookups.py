"""Removes the keys that a query has added to a ``defaultdict`` by looking them up.

A query runs on one member only, so such a key would make the members differ.
"""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Mapping
from itertools import islice
from typing import Any, Final

from consensus.codec import SCALARS, ValueCodec
from consensus.codec.kinds.records import stored_attributes
from consensus.codec.state.children import CONTAINERS, MAPPINGS, Siblings, known_children

OBJECTS_MAX: Final = 200
ITEMS_MAX: Final = 16
"""Of a larger container only the values under the query's arguments are searched."""

Sizes = list[tuple[defaultdict[Any, Any], int]]


def default_sizes(machine: Any, codec: ValueCodec, arguments: Mapping[str, Any]) -> Sizes:
    """Return the defaultdicts that a query is likely to reach, each with its length."""
    pending = [value for value in stored_attributes(machine).values() if type(value) not in SCALARS]
    seen = set(map(id, pending))
    for value in islice(pending, OBJECTS_MAX):  # grows with the objects inside
        for child in _reachable(value, codec, arguments):
            if type(child) not in SCALARS and id(child) not in seen:
                seen.add(id(child))
                pending.append(child)
    return [(value, len(value)) for value in pending if type(value) is defaultdict]


def undo_defaults(sizes: Sizes) -> None:
    """Remove the keys that were added since ``default_sizes``. They are the last ones."""
    for value, size in sizes:
        while len(value) > size:
            value.popitem()


def _reachable(value: Any, codec: ValueCodec, arguments: Mapping[str, Any]) -> list[Any]:
    kind, found = type(value), []
    if kind in CONTAINERS and len(value) > ITEMS_MAX:
        if kind in MAPPINGS or kind is list:
            for key in arguments.values():
                with contextlib.suppress(TypeError, IndexError):
                    found.append(value[key] if kind is list else value.get(key))
    elif kind in CONTAINERS or codec.is_record(kind):
        found += known_children(Siblings(kind, [value], []), codec)
    return found
