"""Reads the fields of decoded rows. ``FieldReader`` reads the same values from serialized rows.

The two must agree, or a lookup would depend on which rows are open. So a *field* is only what is
stored under a name: an item of a dictionary, or an instance's own attribute, but not a property.
For an ordinary class, a default in the class body counts too. A missing field is None. A path such
as ``lines.item`` continues in each element of a list, set or plain tuple.

A *probe* is a function without arguments that reads one field of one object, so that ``overlay``
can check it cheaply for changes.
"""

from __future__ import annotations

import dataclasses
import enum
import functools
import inspect
from collections.abc import Callable
from functools import partial
from operator import is_
from types import MemberDescriptorType
from typing import Any, Final

from consensus.codec.table.parts import COLLECTIONS, WITH_TUPLES, Elements, FieldPath, unpacked
from consensus.codec.table.paths import follows
from consensus.runtime.behaviours import CHECKED_LOOKUPS, TUPLE_AND_FRACTION_LOOKUPS

Probe = Callable[[], Any]

_DECLARATIONS: Final = ("__dataclass_fields__", "_fields", "__struct_fields__")
_MISSING: Final = object()
_STANDARD_PACKAGES: Final = frozenset(
    {"builtins", "collections", "datetime", "decimal", "enum", "fractions", "ipaddress"}
    | {"pathlib", "random", "re", "uuid", "zoneinfo"}
)
"""The standard packages with storable classes. ``sys.stdlib_module_names`` would differ between
Python versions, and so between members."""

NAMES_WITH_DEFAULTS: Final[set[str]] = set()
"""The names for which this process may have read a default in a class."""


class Access(enum.Enum):
    """How to read a given field from the instances of a class."""

    ITEM = enum.auto()
    ATTRIBUTE = enum.auto()
    """``getattr`` returns it, and runs no code of the program."""
    OWN = enum.auto()
    """It is in ``__dict__`` if anywhere, and ``getattr`` could return something else."""
    COMPUTED = enum.auto()
    """It is declared as a field, and has a descriptor of the program."""
    DEFAULT = enum.auto()
    """It is in ``__dict__``, or else in the body of an ordinary class."""
    NEVER = enum.auto()


def collections_of(path: FieldPath) -> frozenset[type]:
    """Return the types in whose elements a path continues."""
    if follows(path, TUPLE_AND_FRACTION_LOOKUPS):
        return WITH_TUPLES
    return COLLECTIONS if follows(path, CHECKED_LOOKUPS) else frozenset()


def is_standard(kind: type) -> bool:
    """Return whether a class is of the standard library, whose attributes depend on its version."""
    return kind.__module__.partition(".")[0] in _STANDARD_PACKAGES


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
def access_of(kind: type, name: str, with_defaults: bool = True) -> Access:
    """Return how to read the field ``name`` from instances of the class ``kind``."""
    if issubclass(kind, dict):
        return Access.ITEM
    member = inspect.getattr_static(kind, name, _MISSING)
    is_slot = type(member) is MemberDescriptorType
    if declares(kind, name):
        has_descriptor = hasattr(type(member), "__set__") and not issubclass(kind, tuple)
        return Access.COMPUTED if has_descriptor and not is_slot else Access.ATTRIBUTE
    if is_slot:
        return Access.NEVER if hasattr(kind, "__getattr__") else Access.ATTRIBUTE  # a cache
    if with_defaults and _has_default(kind, name):
        NAMES_WITH_DEFAULTS.add(name)
        return Access.DEFAULT
    if not kind.__dictoffset__ or isinstance(member, functools.cached_property):
        return Access.NEVER
    is_plain = member is _MISSING and not hasattr(kind, "__getattr__")
    return Access.ATTRIBUTE if is_plain else Access.OWN


def _has_default(kind: type, name: str) -> bool:
    """Return whether the class ``kind`` or a base sets ``name`` in its body, like ``paid = True``.

    A method or property does not count. The result is always False for record classes and enums,
    and for attributes that come from the standard library.
    """
    owner = next((base for base in kind.__mro__ if name in vars(base)), None)
    if owner is None or is_standard(owner) or has_declarations(kind) or issubclass(kind, enum.Enum):
        return False
    return not hasattr(type(vars(owner)[name]), "__get__")


def elements_probe(collection: Any) -> Probe:
    """Return a function whose result is the same object until a list or set changes."""
    seen = [*collection]

    def probe() -> list[Any]:
        nonlocal seen
        if len(seen) != len(collection) or not all(map(is_, seen, collection)):
            seen = [*collection]
        return seen

    return probe


def probe_of(holder: Any, name: str, with_defaults: bool = True) -> Probe:
    """Return a function that returns the present value of a field, usually in compiled code."""
    kind: type = type(holder)
    access = access_of(kind, name, with_defaults)
    if access is Access.ATTRIBUTE or access is Access.DEFAULT:
        return partial(getattr, holder, name, None)
    if access is Access.ITEM:
        return partial(dict.get, holder, name)
    if access is Access.OWN:
        return lambda: vars(holder).get(name)
    if access is Access.COMPUTED:
        return lambda: getattr(holder, "__dict__", {}).get(name, getattr(holder, name, None))
    return type(None)


def value_in(row: Any, path: FieldPath) -> Any:
    """Return the value of a field; ``Elements`` if it is a list or set, or is in a collection."""
    collections, is_checked = collections_of(path), follows(path, CHECKED_LOOKUPS)
    for step, name in enumerate(path):
        if type(row) in collections:
            return _elements_in(row, path[step:], collections)
        row = probe_of(row, name, is_checked)()
    return _elements_in(row, (), collections) if is_checked and type(row) in COLLECTIONS else row


def _elements_in(collection: Any, names: FieldPath, collections: frozenset[type]) -> Elements:
    """Follow the field path ``names`` from each element of ``collection``, and return a flat list.

    For ``[{"tags": ["red", "big"]}, {"tags": ["old"]}]`` and ``("tags",)``, the result is
    ``["red", "big", "old"]``. The path continues into plain tuples only if ``collections`` includes
    ``tuple``.
    """
    found, values = Elements(), unpacked([collection], COLLECTIONS)
    for name in names:
        if tuple in collections and tuple in map(type, values):
            found.is_inside_tuple, values = True, unpacked(values, collections)
        values = unpacked([probe_of(each, name)() for each in values], COLLECTIONS)
    found.extend(values)
    return found
