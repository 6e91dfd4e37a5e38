"""The declared types of the keys and items in a machine's tables and other collections."""

from __future__ import annotations

import typing
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any, Final

from consensus.codec import Table, ValueCodec
from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.modules import has_stable_commands
from consensus.codec.kinds.records import with_stored_names
from consensus.codec.table import rowtree
from consensus.codec.table.rows import SEPARATOR
from consensus.machines.source.attribute_hints import annotation_texts
from consensus.machines.source.code import functions_of
from consensus.runtime.annotations import alternatives_of, complete_hints_of, evaluated
from consensus.services.descriptions.shapes import type_names

ItemTypes = dict[str, dict[str, list[str]]]
"""For each attribute, the names of the types of "a key", "a row", "a value" or "an item"."""

_SEQUENCES: Final = (list, set, frozenset, deque)
KEY: Final = "a key"
_SHOWN_PARTS_MAX: Final = 8


def item_types_of(machine: type) -> ItemTypes:
    """Return the names of the ``item_hints_of`` a machine."""
    return {
        attribute: {role: _full_names(hint) for role, hint in roles.items()}
        for attribute, roles in item_hints_of(machine).items()
    }


def _parts(hint: Any) -> tuple[Any, ...]:
    """Return the annotations in a tuple of a fixed length; none for any other annotation."""
    parts = typing.get_args(hint) if typing.get_origin(hint) is tuple else ()
    return () if Ellipsis in parts else parts


def _full_names(hint: Any) -> list[str]:
    """Return ``type_names``, in which a tuple also names its parts."""
    names = []
    if type_names(hint):
        for alternative in alternatives_of(hint):
            parts = [" | ".join(_full_names(part)) or "Any" for part in _parts(alternative)]
            names += [f"tuple[{', '.join(parts)}]"] if parts else type_names(alternative)
    return sorted(names)


def has_type(value: Any, hint: Any) -> bool:
    """Return False if a value certainly lacks the annotated type."""
    alternatives = alternatives_of(hint)
    if len(alternatives) > 1:
        return any(has_type(value, alternative) for alternative in alternatives)
    if (parts := _parts(hint)) and isinstance(value, tuple):
        return len(value) == len(parts) and all(map(has_type, value, parts))
    names = type_names(hint)
    return not names or is_one_of(value, names)


def is_one_of(value: Any, class_names: list[str]) -> bool:
    """Return whether an annotation with these classes accepts a value."""
    names = {kind.__name__ for kind in type(value).__mro__}
    if isinstance(value, int):
        names.add("float")
    return not names.isdisjoint(class_names)


def type_text(value: Any) -> str:
    """Return the type of a value as an annotation."""
    if type(value) is tuple and 0 < len(value) <= _SHOWN_PARTS_MAX:
        return f"tuple[{', '.join(map(type_text, value))}]"
    return type(value).__name__


def item_hints_of(machine: type) -> dict[str, dict[str, Any]]:
    """Return what the annotations in a machine's class and in its ``__init__`` declare."""
    hints = complete_hints_of(machine)
    for base in reversed(own_bases(machine)):
        if not has_stable_commands(base.__module__):
            for function in functions_of(vars(base).get("__init__")):
                for name, text in annotation_texts(function):
                    hints.update(evaluated(name, text, function.__globals__))
    found = {}
    for name, hint in hints.items():
        parts = zip(_roles(typing.get_origin(hint)), typing.get_args(hint), strict=False)
        if declared := dict(parts):
            found[name] = declared
    return with_stored_names(machine, found)


def _roles(kind: Any) -> tuple[str, ...]:
    if isinstance(kind, type) and issubclass(kind, Mapping):
        return KEY, "a row" if kind is Table else "a value"
    return ("an item",) if kind in _SEQUENCES else ()


def stored_items(collection: Any, role: str, codec: ValueCodec) -> Iterator[Any]:
    """Return the keys or the items of a stored collection."""
    if type(collection) is Table:
        pairs = (text.split(SEPARATOR) for _, text in rowtree.items(codec.rows_of(collection).tree))
        return (codec.for_rows().loads(key if role == KEY else row) for key, row in pairs)
    if isinstance(collection, dict):
        return iter(collection if role == KEY else collection.values())
    return iter(collection if isinstance(collection, _SEQUENCES) else ())
