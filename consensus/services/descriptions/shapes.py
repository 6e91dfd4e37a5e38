"""The shapes of a machine's records and enumerations, to tell which values a release can decode."""

from __future__ import annotations

import builtins
import contextlib
import enum
import json
import typing
from collections.abc import Collection, Iterator, Mapping
from typing import Any, NotRequired, TypedDict

from consensus.codec import ValueCodec
from consensus.codec.kinds import registry
from consensus.codec.kinds.defaults import Default, private_attributes_of
from consensus.codec.kinds.models import is_model, is_struct, only_validates
from consensus.codec.kinds.records import (
    UNSET,
    caches_of,
    fields_of,
    is_value_class,
    present_names_of,
    slots_of,
)
from consensus.codec.state.hashing import hash_steps
from consensus.machines.source.code import usage_of
from consensus.runtime.annotations import alternatives_of, complete_hints_of
from consensus.services.descriptions.findings import Change, or_drop
from consensus.statemachine import run_steps


class Shape(TypedDict):
    """A class, with everything that decides how its instances are stored and read.

    Fields have their oldest names, and are in the order of their declaration.
    """

    allowed: list[Any] | None
    """The values of an enumeration, or the fields of a record; None if there can be others."""
    required: list[str]
    fields: NotRequired[list[str]]
    members: NotRequired[dict[str, int | str]]
    """The value of each name of an enumeration; see ``member_value``."""
    alias_of: NotRequired[str]
    attributes: NotRequired[list[str]]
    """In place of ``fields``: those of a registered class, or what a constructor assigns."""
    types: NotRequired[dict[str, list[str]]]
    defaults: NotRequired[dict[str, str]]
    """A short hash of each default."""
    equals_values: NotRequired[bool]
    """Whether the members equal their values, as those of an ``IntEnum`` do."""
    inherited_names: NotRequired[dict[str, str]]
    """The stored name for each former name that only a base class declares."""
    private: NotRequired[dict[str, str]]
    """Only of a model: a short hash of each private default, or "" if that is not constant."""
    is_tuple: NotRequired[bool]
    runs_own_code: NotRequired[bool]
    storage: NotRequired[str]
    """Further details, which are only compared: the text of a tuple that ends with the slots."""


def shapes_of(codec: ValueCodec) -> dict[str, Shape]:
    """Return the shape of each class that a machine knows, by name."""
    shapes = {
        name: _with_storage(Shape(allowed=None, required=[]), kind, codec)
        for name, kind in registry.BY_NAME.items()
    }
    for name, kind in codec.classes.by_name().items():
        shapes[name] = _with_storage(_shape(kind, codec), kind, codec)
        if name.rpartition(".")[2] != kind.__name__:
            shapes[name]["alias_of"] = kind.__name__
    return shapes


def stored_names_of(kind: type) -> dict[str, str]:
    """Return the oldest name of each renamed field."""
    renamed = getattr(kind, "__renamed_fields__", {})
    return {present: former for former, present in reversed(renamed.items())}


def oldest_name(kind: type | None, field: str) -> str:
    """Return the name under which a class stores a field, from any of its declared names."""
    if kind is None:
        return field
    present = present_names_of(kind, fields_of(kind)).get(field, field)
    return stored_names_of(kind).get(present, present)


def member_value(value: Any, codec: ValueCodec) -> int | str:
    """Return the value of an enumeration's member, or its text if it has another type."""
    if type(value) is int or type(value) is str:
        return value
    try:
        return codec.dumps(value)
    except TypeError:
        return ""


def _shape(kind: type, codec: ValueCodec) -> Shape:
    if issubclass(kind, enum.Enum):
        values = [member.value for member in kind]
        is_closed = not issubclass(kind, enum.Flag) and {*map(type, values)} <= {int, str}
        members = {name: member_value(it.value, codec) for name, it in kind.__members__.items()}
        return Shape(allowed=values if is_closed else None, required=[], members=members)
    if not is_value_class(kind) and not is_struct(kind):
        return Shape(allowed=None, required=[])
    stored_names = stored_names_of(kind)
    fields = {stored_names.get(name, name): each for name, each in fields_of(kind).items()}
    required = [name for name, default in fields.items() if default is None]
    optional = [stored_names.get(name, name) for name in getattr(kind, "_field_defaults", ())]
    allowed = None if kind.__dictoffset__ else list(fields)
    required = [name for name in required if name not in optional]
    return Shape(allowed=allowed, required=required, fields=list(fields))


def _with_storage(shape: Shape, kind: type, codec: ValueCodec) -> Shape:
    """Add what a member of release 0.3.0 does not report."""
    form, stored_names = codec.form_of(kind), stored_names_of(kind)
    family = f"{form.family} {form.name}" if form else ""
    details = family, codec.classes.full_names.get(kind), sorted(stored_names.items())
    shape["storage"] = repr((*details, sorted(caches_of(kind)), sorted(slots_of(kind))))
    shape["runs_own_code"] = codec.runs_own_code(kind)
    if issubclass(kind, enum.Enum):
        shape["equals_values"] = issubclass(kind, int | str)
    if form is None or not form.is_record:
        return shape
    fields = fields_of(kind)
    if "fields" not in shape:
        names = fields or sorted(usage_of(kind).initialized)
        shape["attributes"] = [stored_names.get(name, name) for name in names]
    defaults = initial_values(_values_of(fields) | getattr(kind, "_field_defaults", {}), codec)
    shape["defaults"] = {stored_names.get(name, name): each for name, each in defaults.items()}
    annotated = annotated_types(kind).items()
    shape["types"] = {stored_names.get(k, k): each for k, each in annotated if k in fields}
    shape["is_tuple"] = issubclass(kind, tuple)
    declared = getattr(kind, "__renamed_fields__", {})
    if inherited := sorted(present_names_of(kind, fields).keys() - declared.keys()):
        shape["inherited_names"] = {name: oldest_name(kind, name) for name in inherited}
    if is_model(kind):
        private = private_attributes_of(kind)
        shape["private"] = dict.fromkeys(private, "") | initial_values(_values_of(private), codec)
    return shape


def _values_of(defaults: Mapping[str, Default]) -> dict[str, Any]:
    values = {}
    for name, default in defaults.items():
        if default is not None:
            with contextlib.suppress(Exception):  # it fails again if a stored record needs it
                values[name] = default()
    return values


def annotated_types(annotated: Any) -> dict[str, list[str]]:
    """Return the names of the classes that each annotation allows, if it names only classes."""
    hints = complete_hints_of(annotated)
    return {name: names for name, hint in hints.items() if (names := type_names(hint))}


def type_names(hint: Any) -> list[str]:
    """Return the names of the classes that an annotation allows; none if they are not known."""
    kinds = [typing.get_origin(part) or part for part in alternatives_of(hint)]
    return sorted(kind.__name__ for kind in kinds) if all(map(_is_concrete, kinds)) else []


def _is_concrete(kind: Any) -> bool:
    """Return whether the values of an annotation have that class among their bases."""
    if not isinstance(kind, type) or kind.__module__ in ("typing", "collections.abc", "numbers"):
        return False
    if only_validates(kind):
        return False
    return not typing.is_typeddict(kind) and not getattr(kind, "_is_protocol", False)


def fields_in(shape: Shape) -> list[str]:
    """Return the names under which instances of a class store their values."""
    return shape.get("fields") or shape.get("attributes", [])


def replaced_fields(
    name: str, before: Shape, after: Shape, dropped: Collection[str]
) -> tuple[list[str], list[str]]:
    """Return the fields that a class has lost and gained, except those declared as dropped.

    A dropped field that returns is no new name of another field: its release is rolled back.
    """
    inherited = after.get("inherited_names", {})
    old = [inherited.get(field, field) for field in fields_in(before)]
    new = fields_in(after)
    present_name = after.get("alias_of", name)
    declared = {
        field
        for field in (*old, *new)
        if f"{name}.{field}" in dropped or f"{present_name}.{field}" in dropped
    }
    removed = [field for field in old if field not in new and field not in declared]
    return removed, [field for field in new if field not in old and field not in declared]


def replacement(
    name: str,
    removed: list[str],
    added: list[str],
    kind: type | None = None,
    *,
    is_machine: bool = False,
) -> Change:
    """Return the change of a class whose lost fields may have been renamed.

    The fields have their stored names; ``kind``, the present class, tells their present names.
    """
    declared = getattr(kind, "__renamed_fields__", {})
    present = [declared.get(field, field) for field in added]
    if len(removed) == len(added) == 1:
        later_names = [former for former, field in declared.items() if field == present[0]]
        renames = dict.fromkeys([*removed, *later_names], present[0])
    else:  # a guess could give a field the values of another one
        renames = dict.fromkeys(removed, "new_name")
    names = removed if is_machine else [f"{name}.{field}" for field in removed]
    keeps_values = bool(kind and kind.__dictoffset__ and not issubclass(kind, tuple))
    migration = ". A @migration can still convert dropped values" if keeps_values else ""
    return Change(
        f"{name} had {', '.join(removed)}, and now has {', '.join(present)}, which would not get "
        "the stored values",
        f"Declare a rename with __renamed_fields__ = {json.dumps(renames, ensure_ascii=False)} "
        f"in {name}, {or_drop(*names)}{migration}",
    )


def moved_members(
    name: str, before: Shape, after: Shape, dropped: Collection[str]
) -> dict[int | str, Change]:
    """Return the values of an enumeration that mean another member now. A new name is no change."""
    old, new, moved = before.get("members", {}), after.get("members", {}), {}
    present_names = {value: member for member, value in reversed(new.items())}
    for member, value in old.items():
        present = present_names.get(value)
        if present is None or new.get(member) == value or f"{name}.{member}" in dropped:
            continue
        if member in new or old.get(present, value) != value:
            moved[value] = Change(
                f"a stored {name}.{member} would mean {name}.{present}",
                "Restore the original values of the enum members and add new members at the end, "
                f"{or_drop(f'{name}.{member}')}",
            )
    return moved


def changed_meaning(
    name: str, before: Shape, after: Shape, dropped: Collection[str]
) -> Change | None:
    """Return how stored values of a class, if there are any, get another meaning."""
    for change in moved_members(name, before, after, dropped).values():
        return change
    removed, added = replaced_fields(name, before, after, dropped)
    return replacement(name, removed, added) if removed and added else None


def initial_values(state: Any, codec: ValueCodec) -> dict[str, str]:
    """Return the type and a short hash of each attribute of a new machine."""
    values = {}
    if isinstance(state, dict):
        for name, value in state.items():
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
                "keeps its own value, so change that with a migration"
            )


def missing_shape(text: str, shapes: Mapping[str, Shape]) -> str:
    """Return what a release with these shapes lacks to decode a text with tagged values, or ""."""
    lacks = (_lack(name, shapes.get(name), content) for name, content in instances_in(text))
    return next(filter(None, lacks), "")


def instances_in(text: str) -> list[tuple[str, Any]]:
    """Return the class name and the content of each tagged value of a program's own class."""
    found = []

    def visit(pairs: list[tuple[str, Any]]) -> Any:
        if len(pairs) == 2 and pairs[0][0] == pairs[1][0] == "$":
            kind, _, name = pairs[0][1].partition(" ")
            is_own_error = kind == "error" and not hasattr(builtins, name)
            if is_own_error or kind in ("class", "record", "type", "object", "copy"):
                found.append((name, pairs[1][1]))
        return dict(pairs)

    json.loads(text, object_pairs_hook=visit)
    return found


def _lack(name: str, shape: Shape | None, content: Any) -> str:
    if shape is None:
        return f"has no class {name}"
    is_record = isinstance(content, dict)
    given = [*content.keys() - {UNSET}, *content.get(UNSET, ())] if is_record else [content]
    for item in given:
        if shape["allowed"] is not None and item not in shape["allowed"]:
            return f"has no {item!r} in {name}"
    return next((f"requires {name}.{each}" for each in shape["required"] if each not in given), "")
