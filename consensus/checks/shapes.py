"""The shapes of a machine's records and enumerations, to tell which values a release can decode."""

from __future__ import annotations

import builtins
import contextlib
import enum
import json
from collections.abc import Iterator, Mapping
from typing import Any, NotRequired, TypedDict

from consensus.machines.codec import ClassTable, ValueCodec, hash_steps, registry
from consensus.machines.codec.models import is_struct
from consensus.machines.codec.records import UNSET, fields_of, is_value_class
from consensus.statemachine import run_steps


class Shape(TypedDict):
    allowed: list[Any] | None
    """The values of an enumeration, or the fields of a record; None if there can be others."""
    required: list[str]
    fields: NotRequired[list[str]]
    members: NotRequired[dict[str, int | str]]
    """The value of each name of an enumeration."""
    alias_of: NotRequired[str]


def shapes_of(classes: ClassTable) -> dict[str, Shape]:
    """Return the shape of each class that a machine knows, by name."""
    shapes = {name: Shape(allowed=None, required=[]) for name in registry.BY_NAME}
    for name, kind in classes.by_name().items():
        shapes[name] = _shape(kind)
        if name.rpartition(".")[2] != kind.__name__:
            shapes[name]["alias_of"] = kind.__name__
    return shapes


def _shape(kind: type) -> Shape:
    if issubclass(kind, enum.Enum):
        values = [member.value for member in kind]
        is_closed = not issubclass(kind, enum.Flag) and {*map(type, values)} <= {int, str}
        members = {each.name: each.value for each in kind if type(each.value) in (int, str)}
        return Shape(allowed=values if is_closed else None, required=[], members=members)
    if not is_value_class(kind) and not is_struct(kind):
        return Shape(allowed=None, required=[])
    renamed = getattr(kind, "__renamed_fields__", {})
    stored_names = {present: former for former, present in reversed(renamed.items())}
    fields = {stored_names.get(name, name): each for name, each in fields_of(kind).items()}
    required = [name for name, default in fields.items() if default is None]
    optional = [stored_names.get(name, name) for name in getattr(kind, "_field_defaults", ())]
    allowed = None if kind.__dictoffset__ else list(fields)
    required = [name for name in required if name not in optional]
    return Shape(allowed=allowed, required=required, fields=list(fields))


def changed_meaning(name: str, before: Shape, after: Shape) -> str:
    """Return how stored values of a class get another meaning without an error, or ""."""
    values, names = after.get("members", {}), {v: k for k, v in after.get("members", {}).items()}
    for member, value in before.get("members", {}).items():
        if values.get(member, value) != value and value in names:
            return (
                f"{name}.{member} has another value than at the last start, and a stored one now "
                f"means {name}.{names[value]}. Give it its former value, and add members at the end"
            )
    old, new = before.get("fields", []), after.get("fields", [])
    removed = ", ".join(each for each in old if each not in new)
    added = ", ".join(each for each in new if each not in old)
    if removed and added:
        return (
            f"{name} had {removed} at the last start, and now has {added}. Stored records get the "
            "defaults of new fields: if a field was renamed, declare it in __renamed_fields__"
        )
    return ""


def initial_values(state: Any, codec: ValueCodec) -> dict[str, str]:
    """Return the type and a short hash of each attribute of a new machine."""
    values = {}
    for name, value in state.items() if isinstance(state, dict) else ():
        with contextlib.suppress(TypeError):  # it is reported elsewhere
            for digest in run_steps(hash_steps({name: value}, codec)).values():
                values[name] = f"{type(value).__name__} {digest[:4].hex()}"
    return values


def changed_initial_values(
    machine: str, before: Mapping[str, str], after: Mapping[str, str]
) -> Iterator[str]:
    """Yield a warning for each difference between two results of ``initial_values``."""
    for name in sorted(before.keys() & after.keys()):
        old, new = before[name].split()[0], after[name].split()[0]
        if before[name] != after[name]:
            change = "another value than" if old == new else f"the type {new}, and had {old}"
            yield (
                f"{machine}.{name} of a new machine has {change} at the last start. A stored state "
                "keeps its own value, so change that with a migration: see 'Changing the "
                "attributes of a machine' in docs/TYPES.md"
            )


def missing_shape(text: str, shapes: Mapping[str, Shape]) -> str:
    """Return what a release with these shapes lacks to decode a text with tagged values, or ""."""
    lacks = []

    def visit(pairs: list[tuple[str, Any]]) -> Any:
        if len(pairs) == 2 and pairs[0][0] == pairs[1][0] == "$":
            kind, _, name = pairs[0][1].partition(" ")
            is_own_error = kind == "error" and not hasattr(builtins, name)
            if is_own_error or kind in ("class", "record", "type", "object", "copy"):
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
