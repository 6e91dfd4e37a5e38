"""Reads the fields of a row that is an object. ``FieldReader`` reads the same values from its text.

A field is what is stored under a name: an item of a dictionary, or an attribute that an instance
has itself. Whatever lacks the field has None.
"""

from __future__ import annotations

import dataclasses
import enum
import functools
import inspect
from collections.abc import Callable
from functools import partial
from types import MemberDescriptorType
from typing import Any, Final

from consensus.codec.table.parts import FieldPath

Probe = Callable[[], Any]

_DECLARATIONS: Final = ("__dataclass_fields__", "_fields", "__struct_fields__")
_MISSING: Final = object()


class Access(enum.Enum):
    """How the instances of a class have a field."""

    ITEM = enum.auto()
    ATTRIBUTE = enum.auto()
    """``getattr`` returns it, and runs no code of the program."""
    OWN = enum.auto()
    """It is in ``__dict__`` if anywhere, and ``getattr`` could return something else."""
    COMPUTED = enum.auto()
    """It is declared as a field, and has a descriptor of the program."""
    NEVER = enum.auto()


def declares(kind: Any, name: str) -> bool:
    """Return whether a dataclass, attrs class, named tuple, struct or model has a field."""
    names = [getattr(kind, "_fields", ()), getattr(kind, "__struct_fields__", ())]
    if dataclasses.is_dataclass(kind):  # ``__dataclass_fields__`` also has class variables
        names.append([field.name for field in dataclasses.fields(kind)])
    names.append([field.name for field in getattr(kind, "__attrs_attrs__", ())])
    if hasattr(kind, "model_construct"):
        names.append(getattr(kind, "model_fields", ()))
    return any(name in each for each in names)


def has_declarations(kind: Any) -> bool:
    """Return whether a class declares its fields."""
    return any(hasattr(kind, it) for it in (*_DECLARATIONS, "__attrs_attrs__", "model_construct"))


@functools.lru_cache(maxsize=4096)
def access_of(kind: type, name: str) -> Access:
    """Return how the instances of a class have a field."""
    if issubclass(kind, dict):
        return Access.ITEM
    member = inspect.getattr_static(kind, name, _MISSING)
    is_slot = type(member) is MemberDescriptorType
    if declares(kind, name):
        has_descriptor = hasattr(type(member), "__set__") and not issubclass(kind, tuple)
        return Access.COMPUTED if has_descriptor and not is_slot else Access.ATTRIBUTE
    if is_slot:
        return Access.NEVER if hasattr(kind, "__getattr__") else Access.ATTRIBUTE  # a cache
    if not kind.__dictoffset__ or isinstance(member, functools.cached_property):
        return Access.NEVER
    is_plain = member is _MISSING and not hasattr(kind, "__getattr__")
    return Access.ATTRIBUTE if is_plain else Access.OWN


def probe_of(holder: Any, name: str) -> Probe:
    """Return a function that returns the present value of a field, usually in compiled code."""
    kind: type = type(holder)
    access = access_of(kind, name)
    if access is Access.ATTRIBUTE:
        return partial(getattr, holder, name, None)
    if access is Access.ITEM:
        return partial(dict.get, holder, name)
    if access is Access.OWN:
        return lambda: vars(holder).get(name)
    if access is Access.COMPUTED:
        return lambda: getattr(holder, "__dict__", {}).get(name, getattr(holder, name, None))
    return type(None)


def value_in(row: Any, path: FieldPath) -> Any:
    """Return the value of a field."""
    for name in path:
        row = probe_of(row, name)()
    return row
