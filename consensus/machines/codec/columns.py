"""Long lists of records in a snapshot, with one list for each attribute.

Such a list is ``{"$":"joined","$":[PART, ...]}``, and each part is a list of some items. A part
whose items have one tag can be written with that tag only once::

    {"$":"columns class User","$":{"name":["ann","bob"],"age":[31,47]}}
    {"$":"columns date","$":["2030-01-01","2030-01-02"]}

A column ``__shared__`` has the number of each record that is in several places, or else null.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter, itemgetter
from typing import Any, Final

from consensus.machines.codec.records import layout_of
from consensus.machines.codec.references import ReadObjects

SHARED: Final = "__shared__"


def columns_of(
    records: list[Any], split: Callable[[Any], tuple[str, Any]]
) -> tuple[str, dict[str, list[Any]]] | None:
    """Return the tag and the columns of records; None unless all have the same attributes."""
    kind = type(records[0])
    layout = layout_of(kind)
    tag, first = split(records[0])
    is_special = layout.other_slots or layout.stored_names or layout.caches.intersection(first)
    if is_special or not first or set(map(type, records)) != {kind}:
        return None
    getter: Any = attrgetter
    if kind.__dictoffset__:
        getter, records = itemgetter, list(map(vars, records))
        if layout.managed.intersection(first) or set(map(len, records)) != {len(first)}:
            return None
    try:
        return f"columns {tag}", {name: list(map(getter(name), records)) for name in first}
    except (AttributeError, KeyError):
        return None


def contents_of(columns: Any) -> list[tuple[int | None, Any]]:
    """Return each value's number among the shared objects, and its content."""
    if not isinstance(columns, dict):
        return [(None, content) for content in columns]
    rows = (dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True))
    return [(row.pop(SHARED, None), row) for row in rows]


def values_of(
    tag: str, columns: Any, object_of: Callable[..., Any], shared: ReadObjects
) -> list[Any]:
    """Return the values in columns."""
    values = []
    for number, content in contents_of(columns):
        value = object_of([("$", tag), ("$", content)], shared)
        values.append(value if number is None else shared.add(number, value))
    return values
