"""Defines how the keys of a ``Table`` are sorted, and checks the bounds of key ranges.

A key is sorted by its *order*: a tuple of the ``Rank`` of its type and then its value, so that keys
of different types can be compared. A *limit* is a bound of ``range`` or a ``prefix``. It must be of
the same *kind* as some key: both numbers, both dates, members of one enum, and so on.

Enum members are sorted by their values. The order of a key that contains any has one more item, the
names of their classes. That item only breaks ties, so it does not affect the sequence of other
keys. Until a group has activated release 0.4, keys that differ only in it are the same key.

``tree`` holds a table's serialized rows by the orders of their keys.
"""

from __future__ import annotations

import enum
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from itertools import chain, islice
from typing import Any, Final
from uuid import UUID

from consensus.codec.corrections import release_of_values
from consensus.codec.current import active_release
from consensus.codec.table import rowtree
from consensus.codec.table.ranks import DESCRIPTIONS, Rank
from consensus.codec.table.rowtree import Order, Tree
from consensus.runtime.behaviours import ENUM_CLASSES_IN_KEYS, NONE_IN_KEY_LIMITS

LOWEST: Final[Order] = ()
HIGHEST: Final[Order] = (Rank.AFTER_ALL,)

_RANKS: Final[dict[type, int]] = {
    int: Rank.NUMBER,
    bool: Rank.NUMBER,
    str: Rank.TEXT,
    bytes: Rank.BYTES,
    date: Rank.DATE,
    timedelta: Rank.TIMEDELTA,
}
"""The types whose values are compared as they are."""
_FIRST_TIME: Final = datetime.min.replace(tzinfo=UTC)


def order_of(key: Any, with_fractions: bool = False) -> Order:
    """Return the tuple by which a key is sorted. Equal keys, such as 1 and 1.0, get equal tuples.

    A ``Fraction`` has an order as the value of a field, but cannot be a key.
    """
    if (kind := type(key)) in _RANKS:
        return _RANKS[kind], key
    classes: list[str] = []
    order = _value_order(key, classes, with_fractions)
    return (*order, (Rank.ENUM_NAMES, *classes)) if classes else order


def _value_order(key: Any, classes: list[str], with_fractions: bool = False) -> Order:
    """Return a key's order without the enum class names, and append those to ``classes``.

    For ``Status.OPEN`` with the value 1, it returns ``(Rank.ENUM, (Rank.NUMBER, 1))`` and appends
    "Status". An unsupported type raises ``TypeError``; so does ``Fraction`` without
    ``with_fractions``.
    """
    kind = type(key)
    if kind in _RANKS:
        return _RANKS[kind], key
    if kind is UUID:
        return Rank.UUID, key.int
    if isinstance(key, tuple):
        return Rank.TUPLE, *[_value_order(part, classes, with_fractions) for part in key]
    if isinstance(key, enum.Enum):
        if isinstance(key, int | str):  # it is equal to its value
            return _value_order(key.value, [])
        classes.append(enumeration_name(kind))
        return Rank.ENUM, _value_order(key.value, [])
    if kind is datetime:
        if key.utcoffset() is None:
            return Rank.NAIVE_DATETIME, key
        return Rank.AWARE_DATETIME, key - _FIRST_TIME
    if key is None:
        return (Rank.NONE,)
    if (kind is float and key == key) or (kind is Decimal and not key.is_nan()):
        return Rank.NUMBER, Decimal.from_float(key) if kind is float else key
    if kind is Fraction and with_fractions:
        return Rank.NUMBER, key
    raise TypeError(
        "a key of a Table must be text, a number, bytes, a UUID, a date, a datetime, a timedelta, "
        f"a member of an enumeration, None, or a tuple of these; this {kind.__name__} is not"
    )


def enumeration_name(kind: type) -> str:
    """Return the name by which an order refers to an enumeration."""
    return kind.__qualname__.rpartition("<locals>.")[2]


def classes_in(order: Order) -> tuple[str, ...]:
    """Return the names of the enumerations in a key, from left to right."""
    has_classes = len(order) > 2 and order[-1][0] == Rank.ENUM_NAMES
    return order[-1][1:] if has_classes else ()


def without_classes(order: Order) -> Order:
    """Remove the enum class names. The result sorts just before all keys with the same values."""
    return order[:-1] if classes_in(order) else order


def order_in(tree: Tree, key: Any) -> Order:
    """Return the order under which the running call finds or adds a key.

    That is ``order_of(key)``, except before release 0.4, when a stored key with the same values but
    other enum classes counts as the same key.
    """
    order = order_of(key)
    if (
        len(order) > 2
        and classes_in(order)
        and not ENUM_CLASSES_IN_KEYS.applies_in(release_of_values())
    ):
        for stored, _ in rowtree.items(tree, order[:-1], (*order[:-1], (Rank.NONE,))):
            return stored
    return order


def common_classes(first: Any, second: Any) -> tuple[str, ...]:
    """Return the names of the enums in the common prefix of two tuple keys."""
    common = []
    if isinstance(first, tuple) and isinstance(second, tuple):
        for one, other in zip(first, second, strict=False):
            if order_of(one) != order_of(other):
                break
            common.append(one)
    return classes_in(order_of(tuple(common)))


def check_limit(tree: Tree, limit: Order) -> None:
    """Raise ``TypeError`` if a table has keys, and none of them is of the kind of a limit.

    Tuples are compared part by part, as far as both have parts. The neighbours of the limit
    nearly always decide. The other keys are read only if both neighbours are of other kinds.

    Once release 0.5 is active, None fits every kind, in a limit and in a key.
    """
    reason = _mismatch(tree, limit, none_fits=NONE_IN_KEY_LIMITS.applies_in(active_release()))
    # A key with None must not outweigh a shorter key that fits.
    if reason and _mismatch(tree, limit, none_fits=False):
        raise TypeError(reason)


def _mismatch(tree: Tree, limit: Order, *, none_fits: bool) -> str:
    """Return an error message if the table has keys, but none of the kind of ``limit``; else "".

    For example, the limit ``("ann", 3)`` gets a message if the only key is ``("bob", None)``. With
    ``none_fits`` it gets "", because None, in a key or in the limit, then matches every kind.
    """
    wanted = _kinds(limit)

    def agreement(item: tuple[Order, str]) -> tuple[int, str]:
        """Return how many leading kinds of a key match the limit, and the first that does not."""
        pairs = list(zip(wanted, _kinds(item[0]), strict=False))
        for count, (kind, found) in enumerate(pairs):
            if kind == found:
                continue
            if not (none_fits and DESCRIPTIONS[Rank.NONE] in (kind, found)):
                return count, found
            if DESCRIPTIONS[Rank.TUPLE] in (kind, found):  # None stands for all parts of that tuple
                return len(wanted), ""
        return len(pairs), ""

    neighbours = (
        *islice(rowtree.items(tree, start=limit), 1),
        *islice(rowtree.items(tree, stop=limit, reverse=True), 1),
    )
    count, found = max(map(agreement, neighbours), default=(0, ""))
    if not found:
        return ""
    first = (Rank.TUPLE, limit[1][:1]) if count > 1 else limit[:1]
    candidates = rowtree.items(tree, first, _after(first))
    if none_fits:
        candidates = chain(candidates, _items_that_none_may_fit(tree, limit))
    for item in candidates:
        count, found = max((count, found), agreement(item))
        if count == len(wanted):
            return ""
    if found:
        place = " in that place" if count else ""
        return (
            f"a limit or prefix has {wanted[count]}, but no key of the Table has one{place}; "
            f"some have {found}. Convert the limit to the type of the keys"
        )
    return ""


def _items_that_none_may_fit(tree: Tree, limit: Order) -> Iterator[tuple[Order, str]]:
    """Yield the extra rows to compare with ``limit`` when None counts as being of every kind.

    Each row is a pair of its key's order and its serialized form. Which rows depends on the limit:

    - For ``5``, or anything else that is not a tuple: the row with the key None.
    - For ``("ann", 3)``: that row, and those whose keys begin with None, such as ``(None, 7)``.
    - For ``(None, 3)``: that row, and all rows with tuple keys.
    """
    yield from rowtree.items(tree, (Rank.NONE,), _after((Rank.NONE,)))
    if limit[0] == Rank.TUPLE:
        first = (Rank.TUPLE,) if limit[1:2] == ((Rank.NONE,),) else (Rank.TUPLE, (Rank.NONE,))
        yield from rowtree.items(tree, first, _after(first))


def _after(start: Order) -> Order:
    """Return a bound that sorts just after all orders of the type that ``start`` names.

    For ``(Rank.TEXT,)``, it follows all string keys. For ``(Rank.TUPLE, (Rank.TEXT,))``, it follows
    all tuple keys that begin with a string, such as ``("ann", 3)``.
    """
    return (start[0] + 1,) if len(start) == 1 else (Rank.TUPLE, _after(start[1]))


def _kinds(order: Order) -> list[str]:
    """Describe the type of a key, as in ``["a tuple", "text", "a number"]`` for ``("ann", 3)``.

    Items after a nested tuple, such as the 3 in ``("ann", (1, 2), 3)``, are left out. Nested tuples
    can differ in length, so those items would not line up between keys.
    """
    classes = iter(classes_in(order))

    def walk(order: Order) -> Iterator[str]:
        yield f"a member of {next(classes)}" if order[0] == Rank.ENUM else DESCRIPTIONS[order[0]]
        if order[0] != Rank.TUPLE:
            return
        for part in order[1:]:
            yield from walk(part)
            if part[0] == Rank.TUPLE:
                return

    return list(walk(without_classes(order)))
