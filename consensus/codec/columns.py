"""Long lists of records in a snapshot, with one list for each attribute.

Such a list is ``{"$":"joined","$":[PART, ...]}``, and each part is a list of some items. A part
whose items have one tag can be written with that tag only once::

    {"$":"columns class User","$":{"name":["ann","bob"],"age":[31,47]}}
    {"$":"columns date","$":["2030-01-01","2030-01-02"]}

A column ``__shared__`` has the number of each record that is in several places, or else null.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from consensus.codec.references import ReadObjects

SHARED: Final = "__shared__"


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
