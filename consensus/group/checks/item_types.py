"""The declared types of the keys and items in a machine's tables and other collections."""

from __future__ import annotations

import ast
import contextlib
import types
import typing
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any, Final

from consensus.codec import Table, ValueCodec
from consensus.codec.classes import own_bases
from consensus.codec.modules import has_stable_commands
from consensus.codec.records import with_stored_names
from consensus.codec.table import rowtree
from consensus.codec.table.rows import SEPARATOR
from consensus.group.checks.shapes import type_names
from consensus.machines.code import functions_of
from consensus.machines.fingerprints import definition_of

ItemTypes = dict[str, dict[str, list[str]]]
"""For each attribute, the names of the types of "a key", "a row", "a value" or "an item"."""

_SEQUENCES: Final = (list, set, frozenset, deque)
_KEY: Final = "a key"


def item_types_of(machine: type) -> ItemTypes:
    """Return what the annotations in a machine's class and in its ``__init__`` declare."""
    hints: dict[str, Any] = {}
    with contextlib.suppress(Exception):  # such as names that are imported for type checkers only
        hints |= typing.get_type_hints(machine)
    for base in reversed(own_bases(machine)):
        if not has_stable_commands(base.__module__):
            for function in functions_of(vars(base).get("__init__")):
                hints.update(_annotated_attributes(function))
    found = {}
    for name, hint in hints.items():
        parts = zip(_roles(typing.get_origin(hint)), typing.get_args(hint), strict=False)
        if declared := {role: type_names(part) for role, part in parts}:
            found[name] = declared
    return with_stored_names(machine, found)


def _roles(kind: Any) -> tuple[str, ...]:
    if isinstance(kind, type) and issubclass(kind, Mapping):
        return _KEY, "a row" if kind is Table else "a value"
    return ("an item",) if kind in _SEQUENCES else ()


def _annotated_attributes(function: types.FunctionType) -> Iterator[tuple[str, Any]]:
    """Yield the annotations of attributes in a function. Python keeps them only in the source."""
    try:
        definition = definition_of(function.__code__)
    except (OSError, SyntaxError):
        return
    for node in ast.walk(definition):
        match node:
            case ast.AnnAssign(ast.Attribute(attr=name), annotation):
                text = ast.unparse(annotation)
            case ast.Assign(
                [ast.Attribute(attr=name)], ast.Call(ast.Subscript(ast.Name("Table")) as kind)
            ):
                text = ast.unparse(kind)
            case _:
                continue
        annotated = types.SimpleNamespace(__annotations__={name: text})
        with contextlib.suppress(Exception):
            yield from typing.get_type_hints(annotated, function.__globals__).items()


def stored_items(collection: Any, role: str, codec: ValueCodec) -> Iterator[Any]:
    """Return the keys or the items of a stored collection."""
    if type(collection) is Table:
        pairs = (text.split(SEPARATOR) for _, text in rowtree.items(codec.rows_of(collection).tree))
        return (codec.for_rows().loads(key if role == _KEY else row) for key, row in pairs)
    if isinstance(collection, dict):
        return iter(collection if role == _KEY else collection.values())
    return iter(collection if isinstance(collection, _SEQUENCES) else ())
