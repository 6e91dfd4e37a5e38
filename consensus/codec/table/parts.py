"""The names of fields, and the order of their values.

A *part* stands for one value: a rank, and what compares the values of that rank. An *entry* has the
parts of some fields of a row, and a last part for the row's key. Entries are flat, because nested
tuples take longer to compare.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import time
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from typing import Any, Final

from consensus.codec.table.keys import ENUM, KINDS, order_of
from consensus.codec.table.rowtree import Order

FieldPath = tuple[str, ...]
Fields = tuple[FieldPath, ...]
Entry = tuple[Any, ...]
Kind = int | str
"""A rank, or the name of an enumeration."""

NONE: Final[Entry] = (0, order_of(None))
UNORDERED: Final[Entry] = (99, (99,))
"""The part of each value that has no order. It follows all others."""

ADDRESS: Final = 11
NETWORK: Final = 12
TIME: Final = 13
_FURTHER_KINDS: Final = {
    ADDRESS: "an IP address",
    NETWORK: "an IP network",
    TIME: "a time of day",
    UNORDERED[0]: "a value without an order",
}


def _address_bytes(address: Any) -> bytes:
    scope = getattr(address, "scope_id", None) or ""
    return bytes([address.version, *address.packed, *scope.encode(errors="replace")])


def _network_part(network: Any) -> Entry:
    return NETWORK, bytes([network.version, *network.network_address.packed, network.prefixlen])


FURTHER_TYPES: Final[dict[type, Callable[[Any], Entry]]] = {
    **dict.fromkeys([IPv4Address, IPv6Address], lambda value: (ADDRESS, _address_bytes(value))),
    **dict.fromkeys([IPv4Network, IPv6Network], _network_part),
    time: lambda value: UNORDERED if value.tzinfo else (TIME, value),
}
"""The types that have an order as values of a field, and cannot be keys."""


def paths_of(names: Iterable[Any]) -> Fields:
    """Return the paths for names such as ``owner.team`` and ``owner__team``."""
    paths = []
    for name in names:
        path = tuple(name.replace("__", ".").split(".")) if isinstance(name, str) else ("",)
        if not all(path):
            raise TypeError('name each field by text, such as "status" or "owner.team"')
        paths.append(path)
    return tuple(paths)


def part_of(order: Order) -> Entry:
    """Return the part for the order of a value. ``last_order`` is the inverse."""
    return order if len(order) == 2 and type(order[1]) is not tuple else (order[0], order)


def last_order(entry: Entry) -> Order:
    """Return the order of the last part."""
    return entry[-1] if type(entry[-1]) is tuple else entry[-2:]


def value_part(value: Any) -> Entry:
    """Return the part for any value, because an index never refuses a row."""
    if further := FURTHER_TYPES.get(type(value)):
        return further(value)
    try:
        return part_of(order_of(value))
    except TypeError:
        return UNORDERED


def wanted_part(value: Any) -> Entry:
    """Return the part for an argument of a lookup."""
    if (part := value_part(value)) is UNORDERED:
        raise TypeError(
            f"this {type(value).__name__} has no order, so a Table cannot look it up. "
            "Use a field with text, a number, a date or another type that a key can have"
        )
    return part


def kinds_in(parts: Entry) -> tuple[Kind, ...]:
    """Return the kind of each part."""
    ranks = parts[::2]
    if ENUM not in ranks:
        return ranks
    pairs = zip(ranks, parts[1::2], strict=True)
    return tuple([order[-1][1] if rank == ENUM else rank for rank, order in pairs])


def describe_kind(kind: Kind) -> str:
    """Return the words for a kind in a message."""
    if isinstance(kind, str):
        return f"a member of {kind}"
    return _FURTHER_KINDS.get(kind) or KINDS[kind]
