"""The names of fields, and the parts and entries for their values."""

from __future__ import annotations

import functools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import time
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from itertools import chain
from operator import itemgetter
from typing import Any, Final

from consensus.codec.table.keys import classes_in, order_of
from consensus.codec.table.ranks import DESCRIPTIONS, Rank
from consensus.codec.table.rowtree import Order

FieldPath = tuple[str, ...]
Fields = tuple[FieldPath, ...]
Entry = tuple[Any, ...]
Kind = int | str | frozenset[Any]
"""A rank, the name of an enumeration, or the kinds of some elements."""

NONE: Final[Entry] = (Rank.NONE, order_of(None))
UNORDERED: Final[Entry] = (Rank.UNORDERED, (Rank.UNORDERED,))
"""The part of each value that has no order. It follows all others."""
HAS_ELEMENTS: Final[Entry] = (Rank.ELEMENTS, ())
"""Among the entries for the elements of lists, each row has one further entry with this part."""
PART_SIZE: Final = 2
_RANKS_WITH_KINDS: Final = frozenset({Rank.ENUM, Rank.ELEMENTS})
_ranks_of_fields: Final = itemgetter(slice(0, -PART_SIZE, PART_SIZE))


class Elements(list[Any]):
    """The values of a field that is a list or set, or that is inside one."""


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
    return tuple([_path_of(name if isinstance(name, str) else "") for name in names])


@functools.lru_cache(maxsize=1024)
def _path_of(name: str) -> FieldPath:
    path = tuple(name.replace("__", ".").split("."))
    if not all(path):
        raise TypeError('name each field by text, such as "status" or "owner.team"')
    return path


def without_sign(name: Any) -> Any:
    """Return the name in an argument of ``order_by``, such as ``-placed``."""
    return name.removeprefix("-") if isinstance(name, str) else name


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
    if type(value) is str:
        return Rank.TEXT, value
    if further := FURTHER_TYPES.get(type(value)):
        return further(value)
    if type(value) is Elements:
        return elements_part(map(value_part, value))
    try:
        return part_of(order_of(value))
    except TypeError:
        return UNORDERED


def elements_part(elements: Iterable[Entry]) -> Entry:
    """Return the part for the parts of some elements."""
    return Rank.ELEMENTS, tuple(sorted(set(elements)))


def has_elements(entry: Entry) -> bool:
    """Return whether a field of an entry has a list or set."""
    return Rank.ELEMENTS in entry[::PART_SIZE]


def collapsed(entry: Entry) -> Entry:
    """Return an entry as it is sorted: each list or set is a value without an order."""
    if not has_elements(entry):
        return entry
    parts = (UNORDERED if has_elements(part) else part for part in split(entry))
    return tuple(chain.from_iterable(parts))


def element_entries(entry: Entry) -> Iterator[tuple[int, Entry]]:
    """Yield an entry for each element of each list, and the number of the list's field."""
    whole = collapsed(entry)
    for number, (rank, elements) in enumerate(split(entry)):
        if rank == Rank.ELEMENTS:
            before, after = whole[: number * PART_SIZE], whole[(number + 1) * PART_SIZE :]
            for part in *elements, HAS_ELEMENTS:
                yield number, before + part + after


def matches(part: Entry, wanted: Entry) -> bool:
    """Return whether a field has a value, or has it as an element."""
    rank, value = part
    return wanted in value if rank == Rank.ELEMENTS else part == wanted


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
    return ranks if _RANKS_WITH_KINDS.isdisjoint(ranks) else tuple(map(kind_of, split(parts)))


def count_kinds(entries: Sequence[Entry]) -> Counter[tuple[Kind, ...]]:
    """Return the number of entries for each combination of kinds that their fields have."""
    counts = Counter(map(_ranks_of_fields, entries))
    if not all(map(_RANKS_WITH_KINDS.isdisjoint, counts)):
        return Counter(map(kinds_in, map(without_key, entries)))
    return counts


def kind_of(part: Entry) -> Kind:
    """Return the kind of one part."""
    rank: int
    rank, value = part
    if rank == Rank.ELEMENTS:
        return frozenset(map(kind_of, value))
    return classes_in(value)[0] if rank == Rank.ENUM else rank


def flattened(kinds: Iterable[Kind]) -> set[Kind]:
    """Return the kinds of single values and of elements."""
    return {each for kind in kinds for each in (kind if isinstance(kind, frozenset) else [kind])}


def describe_kind(kind: Kind) -> str:
    """Return the words for a kind in a message."""
    if isinstance(kind, str):
        return f"a member of {kind}"
    return DESCRIPTIONS[kind if isinstance(kind, int) else Rank.UNORDERED]
