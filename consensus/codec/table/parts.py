"""The names of fields, and the parts and entries for their values."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from datetime import time
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from operator import itemgetter
from typing import Any, Final

from consensus.codec.table.keys import classes_in, order_of
from consensus.codec.table.ranks import DESCRIPTIONS, Rank
from consensus.codec.table.rowtree import Order

FieldPath = tuple[str, ...]
Fields = tuple[FieldPath, ...]
Entry = tuple[Any, ...]
Kind = int | str
"""A rank, or the name of an enumeration."""

NONE: Final[Entry] = (Rank.NONE, order_of(None))
UNORDERED: Final[Entry] = (Rank.UNORDERED, (Rank.UNORDERED,))
"""The part of each value that has no order. It follows all others."""
PART_SIZE: Final = 2
_ranks_of_fields: Final = itemgetter(slice(0, -PART_SIZE, PART_SIZE))


def _address_part(address: Any) -> Entry:
    scope = getattr(address, "scope_id", None) or ""
    packed = bytes([address.version, *address.packed, *scope.encode(errors="replace")])
    return Rank.ADDRESS, packed


def _network_part(network: Any) -> Entry:
    packed = bytes([network.version, *network.network_address.packed, network.prefixlen])
    return Rank.NETWORK, packed


FURTHER_TYPES: Final[dict[type, Callable[[Any], Entry]]] = {
    **dict.fromkeys([IPv4Address, IPv6Address], _address_part),
    **dict.fromkeys([IPv4Network, IPv6Network], _network_part),
    time: lambda value: UNORDERED if value.tzinfo else (Rank.TIME, value),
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
    return entry[-1] if type(entry[-1]) is tuple else entry[-PART_SIZE:]


def split(entry: Entry) -> list[Entry]:
    """Return the parts of an entry or position."""
    return [entry[at : at + PART_SIZE] for at in range(0, len(entry), PART_SIZE)]


def without_key(entry: Entry) -> Entry:
    """Return the parts of the fields."""
    return entry[:-PART_SIZE]


def last_field(entry: Entry) -> Entry:
    """Return the part before that of the key."""
    return entry[-2 * PART_SIZE : -PART_SIZE]


def rank_of(part: Entry) -> int:
    """Return the rank of a part."""
    rank: int = part[0]
    return rank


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
    ranks = parts[::PART_SIZE]
    if Rank.ENUM not in ranks:
        return ranks
    pairs = zip(ranks, parts[1::PART_SIZE], strict=True)
    return tuple([classes_in(order)[0] if rank == Rank.ENUM else rank for rank, order in pairs])


def count_kinds(entries: Sequence[Entry]) -> Counter[tuple[Kind, ...]]:
    """Return the number of entries for each combination of kinds that their fields have."""
    counts = Counter(map(_ranks_of_fields, entries))
    if any(Rank.ENUM in ranks for ranks in counts):
        return Counter(map(kinds_in, map(without_key, entries)))
    return counts


def kind_of(part: Entry) -> Kind:
    """Return the kind of one part."""
    (kind,) = kinds_in(part)
    return kind


def describe_kind(kind: Kind) -> str:
    """Return the words for a kind in a message."""
    if isinstance(kind, str):
        return f"a member of {kind}"
    return DESCRIPTIONS[kind]
