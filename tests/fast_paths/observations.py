"""Describes what a program can observe in a value, without the codec and without any hook."""

import enum
from collections import deque
from collections.abc import ItemsView, KeysView, ValuesView

from consensus import Table
from consensus.codec.kinds.records import stored_attributes
from consensus.codec.table import rowtree
from tests.fast_paths.programs import MODULE


def describe(value, lists):
    """Return JSON. ``lists`` has the lists so far, which shows those that are in several places."""
    kind = type(value)
    if isinstance(value, list):
        if id(value) in lists:
            return f"list {[*lists].index(id(value))}"
        lists[id(value)] = value
    if kind is Table:
        return [text for _, text in rowtree.items(value._rows.tree)]
    if kind in (set, frozenset):
        return [kind.__name__, *sorted(map(repr, value))]
    if isinstance(value, dict):
        items = [*value, *value.values()]
    elif isinstance(value, list | tuple | deque | ItemsView | KeysView | ValuesView):
        items = [*value]
    elif isinstance(value, Exception):
        items = [*value.args]
    elif kind.__module__ == MODULE and not isinstance(value, enum.Enum):
        items = []
    else:
        return repr(value)
    if kind.__module__ == MODULE:
        items.append(stored_attributes(value))
    return [kind.__name__, *(describe(item, lists) for item in items)]
