"""The shapes of a machine's records and enumerations, to tell which values a release can decode."""

from __future__ import annotations

import enum
import json
from collections.abc import Mapping
from typing import Any, NotRequired, TypedDict

from consensus.machines.codec import ClassTable, registry
from consensus.machines.codec.records import UNSET, fields_of


class Shape(TypedDict):
    allowed: list[Any] | None
    """The values of an enumeration, or the fields of a record; None if there can be others."""
    required: list[str]
    fields: NotRequired[list[str]]


def shapes_of(classes: ClassTable) -> dict[str, Shape]:
    """Return the shape of each class that a machine knows, by name."""
    shapes = {name: Shape(allowed=None, required=[]) for name in registry.BY_NAME}
    return shapes | {name: _shape(kind) for name, kind in classes._collect().items()}


def _shape(kind: type) -> Shape:
    if issubclass(kind, enum.Enum):
        values = [member.value for member in kind]
        is_closed = not issubclass(kind, enum.Flag) and {*map(type, values)} <= {int, str}
        return Shape(allowed=values if is_closed else None, required=[])
    fields = fields_of(kind)
    required = [name for name, default in fields.items() if default is None]
    optional = getattr(kind, "_field_defaults", ())
    allowed = None if kind.__dictoffset__ else list(fields)
    required = [name for name in required if name not in optional]
    return Shape(allowed=allowed, required=required, fields=list(fields))


def missing_shape(text: str, shapes: Mapping[str, Shape]) -> str:
    """Return what a release with these shapes lacks to decode a text with tagged values, or ""."""
    lacks = []

    def visit(pairs: list[tuple[str, Any]]) -> Any:
        if len(pairs) == 2 and pairs[0][0] == pairs[1][0] == "$":
            kind, _, name = pairs[0][1].partition(" ")
            if kind in ("class", "record", "type"):
                lacks.append(_lack(name, shapes.get(name), pairs[1][1]))
        return dict(pairs)

    json.loads(text, object_pairs_hook=visit)
    return next(filter(None, lacks), "")


def _lack(name: str, shape: Shape | None, content: Any) -> str:
    if shape is None:
        return f"has no class {name}"
    is_record = isinstance(content, dict)
    given = [*content.keys() - {UNSET}, *content.get(UNSET, ())] if is_record else [content]
    for item in given:
        if shape["allowed"] is not None and item not in shape["allowed"]:
            return f"has no {item!r} in {name}"
    return next((f"requires {name}.{each}" for each in shape["required"] if each not in given), "")
