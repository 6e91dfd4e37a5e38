"""Reads annotations as if no member of a class had the name of a type.

With a method ``list`` or a property ``date``, Python can find that member in ``list[str]`` or
``date | None``. In the text of a field's annotation it finds members before the built-in types.
"""

from __future__ import annotations

import builtins
import functools
import inspect
import types
import typing
from collections import ChainMap
from collections.abc import Mapping
from typing import Any, Final

_CLASS_CELL: Final = "__classdict__"
"""The variable through which deferred annotations see the members of their class."""
_VALUE_FORMAT: Final = 1
_TYPE_MODULES: Final = ("typing", "typing_extensions")


def is_type_form(value: Any) -> bool:
    """Return whether a value is an annotation that stands for other classes, such as ``A | B``."""
    # Not isinstance, which would evaluate lazy objects such as the request of a web framework.
    kind = type(value)
    return kind in (types.GenericAlias, types.UnionType) or kind.__module__ in _TYPE_MODULES


def _names_types(value: Any) -> bool:
    return issubclass(type(value), type | types.ModuleType) or is_type_form(value)


def hides_type(name: str, members: Mapping[str, Any], outer: Mapping[str, Any]) -> bool:
    """Return whether a member of a class is not what its name means in an annotation.

    A constant, as in ``Annotated[int, Le(LIMIT)]``, is meant unless a type has the same name.
    """
    if name not in members or _names_types(members[name]):
        return False
    meaning = ChainMap(outer, vars(builtins)).get(name)  # type: ignore[arg-type]
    return hasattr(type(members[name]), "__get__") or _names_types(meaning)


def members_seen_by(owner: Any) -> Mapping[str, Any]:
    """Return the members of the class in which the annotations of a definition are evaluated."""
    if isinstance(owner, type):
        return vars(owner).copy()
    cell = _cells_of(getattr(owner, "__annotate__", None)).get(_CLASS_CELL)
    return cell.cell_contents if cell else {}


def _cells_of(function: Any) -> dict[str, types.CellType]:
    if not inspect.isfunction(function):
        return {}
    return dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))


def deferred_without(owner: Any, hidden: set[str]) -> dict[str, Any] | None:
    """Evaluate deferred annotations without some members; None if they are of another kind.

    Raises:
        Exception: an annotation cannot be evaluated.
    """
    annotate: Any = getattr(owner, "__annotate__", None)
    cells = _cells_of(annotate)
    if _CLASS_CELL not in cells:
        return None
    members = dict(cells[_CLASS_CELL].cell_contents)
    cells[_CLASS_CELL] = types.CellType({k: v for k, v in members.items() if k not in hidden})
    copy = types.FunctionType(annotate.__code__, annotate.__globals__, closure=(*cells.values(),))
    return dict(copy(_VALUE_FORMAT))


def deferred_names(owner: Any) -> set[str]:
    """Return the names in the deferred annotations of a definition."""
    annotate = getattr(owner, "__annotate__", None)
    if not inspect.isfunction(annotate):
        return set()
    return {*annotate.__code__.co_names, *annotate.__code__.co_freevars}


def with_member_names(hint: Any) -> Any:
    """Replace each method and property in an annotation by its name, or return the same object."""
    if name := _name_of_member(hint):
        return name
    origin, parts = typing.get_origin(hint), typing.get_args(hint)
    count = {typing.Literal: 0, typing.Annotated: 1}.get(origin, len(parts))  # the rest are values
    named = (*map(with_member_names, parts[:count]), *parts[count:])
    if all(new is old for new, old in zip(named, parts, strict=True)):
        return hint
    generic: Any = typing.Union if origin is types.UnionType else origin
    return generic[named if len(named) > 1 else named[0]]


def _name_of_member(value: Any) -> str:
    kind = type(value)
    if issubclass(kind, property):
        value = value.fget
    elif issubclass(kind, functools.cached_property):
        value = value.func
    elif kind not in (types.FunctionType, classmethod, staticmethod):
        return ""
    name: str = getattr(value, "__name__", "")
    return name if name.isidentifier() else ""
