"""Works out from annotations whether rows have a field, and which kinds of value it can hold.

``checks`` uses this to reject mistaken lookups. A *path* names a possibly nested field, such as
``("owner", "team")``. A *kind* is a group of types that can be compared with each other, such as
numbers, or the members of one enum.

Each step of a path is looked up in all classes that the previous step can lead to. An annotation
that names no class, such as ``Any``, makes a step *open*: every name and every kind is possible.
"""

from __future__ import annotations

import dis
import enum
import functools
import inspect
import typing
from collections.abc import Callable, Collection, Iterable, Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from types import CodeType, NoneType
from typing import Any, Final, NamedTuple
from uuid import UUID

from consensus.codec.table.keys import enumeration_name
from consensus.codec.table.parts import COLLECTIONS, FieldPath, Fields, Kind
from consensus.codec.table.paths import follows
from consensus.codec.table.probes import (
    Access,
    access_of,
    declares,
    has_declarations,
    is_standard,
)
from consensus.codec.table.ranks import Rank
from consensus.runtime.annotations import alternatives_of, hints_of, unaliased
from consensus.runtime.behaviours import TUPLE_AND_FRACTION_LOOKUPS
from consensus.runtime.system.installed import is_compiled

ANY_DATETIME: Final = "a datetime"
"""The kind of the annotation ``datetime``, which does not say whether a value has a time zone."""
_PATHS_MAX: Final = 1024
_NESTING_MAX: Final = 8
"""Ends the search in an alias that contains itself."""
_PROPERTIES: Final = (property, functools.cached_property)
_CONSTRUCTORS: Final = {"__new__", "__init__", "__post_init__", "__attrs_post_init__"}
_INDIRECT_ASSIGNMENTS: Final = frozenset({"__setattr__", "setattr", "__dict__", "vars"})
_PROMOTIONS: Final[dict[type, tuple[type, ...]]] = {float: (float, int), bytes: (bytes, bytearray)}
"""What these annotations stand for, as in type checkers."""
_KINDS: Final[dict[type, Kind]] = {
    **dict.fromkeys([bool, int, float, Decimal], Rank.NUMBER),
    **dict.fromkeys([IPv4Address, IPv6Address], Rank.ADDRESS),
    **dict.fromkeys([IPv4Network, IPv6Network], Rank.NETWORK),
    str: Rank.TEXT,
    bytes: Rank.BYTES,
    UUID: Rank.UUID,
    date: Rank.DATE,
    datetime: ANY_DATETIME,
    timedelta: Rank.TIMEDELTA,
    time: Rank.TIME,
}


class FieldType(NamedTuple):
    """What the annotations say about one field.

    If neither ``exists`` nor ``error`` is set, an earlier step of the path is always None.
    """

    exists: bool = False
    error: str = ""
    """The message about the step of the path that no class has."""
    kinds: frozenset[Kind] = frozenset()
    """The sortable kinds that the annotations name for the value, or for its elements."""
    has_order: bool = False
    """Whether the annotations name a sortable value that is not inside a list."""
    is_open: bool = False
    """Whether the annotations leave the kind of the value unknown, as ``Any`` does."""
    item_kinds: frozenset[Kind] = frozenset()
    """The kinds that the annotations name for the items of plain tuples."""
    may_exist: bool = False
    """Whether a compiled constructor may assign the step that ``error`` names."""

    def compared_kinds(self, in_tuples: bool) -> frozenset[Kind]:
        """Return the kinds that a lookup compares. ``in_tuples`` is from ``looks_into_tuples``."""
        return self.kinds | self.item_kinds if in_tuples else self.kinds


class _Member(NamedTuple):
    """One of the classes that an annotation allows; ``object`` if it allows anything."""

    kind: type
    is_element: bool
    """Whether the path has passed through a list, set or tuple to reach this class."""
    items: frozenset[_Member] = frozenset()
    """For a plain tuple: the classes of its items, at any depth."""


class RowType:
    """The type of a table's rows, as a union of annotations or classes.

    Args:
        hints: the alternatives of the union.
        known: the classes to search for subclasses, which are then allowed too.
    """

    def __init__(self, hints: Iterable[Any], known: Collection[type] = ()) -> None:
        self.hints = tuple(hints)
        self._known = known
        self.field = functools.lru_cache(_PATHS_MAX)(self._field)
        self.accepts = functools.lru_cache(_PATHS_MAX)(self._accepts)

    def classes(self) -> set[type]:
        """Return the classes that the annotations name for the rows."""
        return {each.kind for hint in self.hints for each in self._members(hint, False)}

    def allows(self, kind: type, is_open: Callable[[type], bool]) -> bool:
        """Return False if the annotations certainly exclude rows of a class.

        ``is_open`` recognizes the annotations that stand for other classes, such as ``EmailStr``.
        """
        return any(_allows(hint, kind, is_open) for hint in self.hints)

    def inner_classes(self) -> set[type]:
        """Return the classes that the annotations name for the values in the rows, at any depth."""
        found: set[type] = set()
        pending = [*self.classes()]
        for outer in pending:  # grows with the classes that are found
            if is_standard(outer):
                continue
            for hint in hints_of(outer).values():
                inner = {each.kind for each in self._members(hint, False)} - found
                found |= inner
                pending += inner
        return found

    def _accepts(
        self, equal: Fields, kinds: tuple[Kind, ...], ordered: Fields, limit: Kind | None
    ) -> bool:
        """Return whether the annotations alone prove a lookup valid, so that no row has to be read.

        Args:
            equal: the ``where`` fields.
            kinds: the kind of the value that each of them is compared with.
            ordered: the ``order_by`` fields.
            limit: the kind of ``start`` or ``stop``, if either is given.
        """
        for path, kind in zip(equal, kinds, strict=True):
            field = self.field(path)
            named = field.compared_kinds(in_tuples=kind != Rank.TUPLE)
            if not (field.exists if kind == Rank.NONE else kind in named):
                return False
        if ordered and limit is not None and limit not in self.field(ordered[0]).kinds:
            return False
        return all(self.field(path).has_order for path in ordered)

    def _field(self, path: FieldPath) -> FieldType:
        members = {each for hint in self.hints for each in self._members(hint, False)}
        is_extended = follows(path, TUPLE_AND_FRACTION_LOOKUPS)
        if self.hints == (tuple,):  # a row such as ("ann", 5) must not accept every name
            members = {_Member(tuple, False)}
        for name in path:
            holders, members, exists = _unpacked(members) if is_extended else members, set(), False
            for kind, is_element, _ in holders:
                if (hint := _hint_of_field(kind, name)) is not None:
                    members.update(self._members(hint, is_element))
                    exists = True
            if not exists:
                may_exist = any(_may_be_assigned(each.kind, name) for each in holders)
                return FieldType(error=_missing(holders, name), may_exist=may_exist)
        kinds = {member: _kind_of(member.kind, is_extended) for member in members}
        items = {_kind_of(each.kind, True) for each in _unpacked(members)} if is_extended else ()
        ordered = {each: kind for each, kind in kinds.items() if kind not in (None, Rank.UNORDERED)}
        return FieldType(
            exists=True,
            kinds=frozenset(kind for kind in ordered.values() if kind is not None),
            has_order=any(not member.is_element for member in ordered),
            is_open=not kinds or any(k is None and not m.is_element for m, k in kinds.items()),
            item_kinds=frozenset(kind for kind in items if kind is not None),
        )

    def _members(self, hint: Any, is_element: bool, depth: int = 0) -> Iterator[_Member]:
        """Yield the classes that the annotation ``hint`` allows, except None.

        ``int | str | None`` gives ``int`` and ``str``. ``list[Order]`` gives ``Order``, marked with
        ``is_element`` because it is inside a collection. ``Any`` gives ``object``, and so does an
        annotation whose nesting, counted by ``depth``, is too deep.
        """
        hint = unaliased(hint)
        origin, arguments = typing.get_origin(hint) or hint, typing.get_args(hint)
        if depth > _NESTING_MAX:
            yield _Member(object, is_element)
        elif len(alternatives_of(hint)) > 1 or origin is typing.Literal:
            for each in map(type, arguments) if origin is typing.Literal else arguments:
                yield from self._members(each, is_element, depth + 1)
        elif not _is_concrete(origin):
            yield _Member(object, is_element)
        elif origin in COLLECTIONS:
            yield from self._members(arguments[0] if arguments else Any, True, depth + 1)
        elif origin is tuple:
            hints = [each for each in arguments or [Any] if each is not ...]
            items = (item for each in hints for item in self._members(each, True, depth + 1))
            yield _Member(tuple, is_element, frozenset(_unpacked(items)))
        elif origin is not NoneType:
            origin = without_parameters(origin)
            known = () if is_standard(origin) else self._known
            for kind in origin, *(each for each in known if origin in each.__mro__):
                yield _Member(kind, is_element)


def _allows(hint: Any, kind: type, is_open: Callable[[type], bool], depth: int = 0) -> bool:
    hint = unaliased(hint)
    origin, arguments = typing.get_origin(hint) or hint, typing.get_args(hint)
    if len(alternatives_of(hint)) > 1 or origin is typing.Literal:
        parts = map(type, arguments) if origin is typing.Literal else arguments
        return depth > _NESTING_MAX or any(
            _allows(each, kind, is_open, depth + 1) for each in parts
        )
    if not _is_concrete(origin) or is_open(origin):
        return True
    if issubclass(origin, dict) and hasattr(origin, "__total__"):  # a TypedDict
        origin = dict
    return issubclass(kind, _PROMOTIONS.get(origin) or without_parameters(origin))


def _unpacked(members: Iterable[_Member]) -> set[_Member]:
    """Replace each plain tuple with its items: ``tuple[str, int]`` with ``str`` and ``int``."""
    return {each for member in members for each in member.items or [member]}


@functools.lru_cache(maxsize=1024)
def type_of_class(kind: type) -> RowType:
    """Return the type of the rows of one class."""
    return RowType([kind])


def without_parameters(kind: type) -> type:
    """Return ``Page`` for the pydantic model ``Page[int]``, because rows are stored as ``Page``."""
    return getattr(kind, "__pydantic_generic_metadata__", {}).get("origin") or kind


def excludes(kind: type, name: str) -> bool:
    """Return whether ``name`` cannot be a field of a class: it is a property, or was renamed."""
    is_property = isinstance(inspect.getattr_static(kind, name, None), _PROPERTIES)
    return is_property or name in getattr(kind, "__renamed_fields__", ())


def _is_concrete(hint: Any) -> bool:
    """Return whether an annotation is a real class, unlike ``Any``, a protocol or ``Sequence``."""
    if not isinstance(hint, type) or hint is Any or hint is object:
        return False
    is_structural = hint.__module__ in ("collections.abc", "numbers", "os")
    return not (is_structural or vars(hint).get("_is_protocol"))


def _hint_of_field(kind: Any, name: str) -> Any:
    """Return the annotation of the field ``name`` in the class ``kind``.

    The result is ``Any`` if instances may have the field without an annotation, and None if they
    never have the field.
    """
    if kind is object or issubclass(kind, dict):
        return Any
    is_model = hasattr(kind, "model_construct")
    if declares(kind, name):
        fields = getattr(kind, "model_fields", {}) if is_model else {}
        hint = fields[name].annotation if name in fields else hints_of(kind).get(name, Any)
        return hint or NoneType
    access = access_of(kind, name)
    is_computed = hasattr(inspect.getattr_static(kind, name, None), "__get__")
    if is_standard(kind) or access is Access.NEVER or (access is Access.OWN and is_computed):
        return None
    if name in getattr(kind, "__renamed_fields__", ()):
        return None
    if has_declarations(kind) or issubclass(kind, enum.Enum):
        return Any if not is_model and name in _assigned_names(kind) else None
    return hints_of(kind).get(name, Any)  # an ordinary object can have any attribute


def _assigned_names(kind: type) -> Iterator[str]:
    """Yield the names of the attributes that the constructors of a class may assign."""
    for base in kind.__mro__:
        if not is_standard(base):
            for name in vars(base).keys() & _CONSTRUCTORS:
                if code := getattr(inspect.unwrap(vars(base)[name]), "__code__", None):
                    yield from _assigned_in(code)


def _may_be_assigned(kind: type, name: str) -> bool:
    """Return whether a class has a compiled constructor, which may set the attribute ``name``.

    Compiled code, for example from Cython, has no bytecode in which to look for the assignment.
    """
    if hasattr(kind, "model_construct") or excludes(kind, name):
        return False
    return any(
        is_compiled(getattr(inspect.unwrap(vars(base)[method]), "__globals__", {}))
        for base in kind.__mro__
        for method in vars(base).keys() & _CONSTRUCTORS
    )


def _assigned_in(code: CodeType) -> Iterator[str]:
    """Yield the attribute names that ``code`` may assign, such as "total" for ``self.total = 0``.

    If the code assigns indirectly, as with ``setattr``, all its string constants are included.
    """
    # Other names in the code would depend on whether this Python inlines comprehensions.
    instructions = dis.get_instructions(code)
    yield from (each.argval for each in instructions if each.opname == "STORE_ATTR")
    if not _INDIRECT_ASSIGNMENTS.isdisjoint(code.co_names):
        yield from (each for each in code.co_consts if type(each) is str)


def _kind_of(kind: type, with_fractions: bool) -> Kind | None:
    """Return the kind for the class ``kind``, such as ``Rank.NUMBER`` for ``int`` or ``float``.

    The result is None if the class does not determine the kind, as with ``object``. ``Fraction``
    counts as a number only with ``with_fractions``.
    """
    if issubclass(kind, enum.Enum):
        if issubclass(kind, int | str):
            return Rank.TEXT if issubclass(kind, str) else Rank.NUMBER
        return None if is_standard(kind) else enumeration_name(kind)
    if issubclass(kind, tuple):
        return Rank.TUPLE
    if kind is Fraction and with_fractions:
        return Rank.NUMBER
    is_known = kind is not object and (is_standard(kind) or has_declarations(kind))
    return _KINDS.get(kind, Rank.UNORDERED if is_known else None)


def _missing(holders: Iterable[_Member], name: str) -> str:
    if not (classes := sorted({holder.kind.__name__ for holder in holders})):
        return ""
    return (
        f"{' | '.join(classes)} has no field {name!r}. A property is not a field, and a renamed "
        "field has only its new name"
    )
