"""Types of the standard library, each with its conversion to simpler values and back."""

from __future__ import annotations

import base64
import functools
import ipaddress
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from pathlib import Path, PosixPath, PurePosixPath, PureWindowsPath
from typing import Any, Final, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from consensus.codec.current import CURRENT
from consensus.runtime.behaviours import STORED_FRACTIONS
from consensus.runtime.releases import Release
from consensus.runtime.zones import decode_zone

ZONE_NAME: Final = "$zone"
FRACTION_DIGITS_MAX: Final = 20_000
"""Reducing a fraction takes quadratic time, during which no other thread runs."""
FIRST_FACTORIES: Final[dict[str, Any]] = {
    kind.__name__: kind for kind in (int, float, str, list, dict, set, deque, Counter, Decimal)
}
"""The factories of a ``defaultdict`` at level 1."""
FACTORIES: Final[dict[str, Any]] = {
    **FIRST_FACTORIES,
    **{
        kind.__name__: kind
        for kind in (bool, bytes, bytearray, tuple, frozenset, OrderedDict, defaultdict, timedelta)
    },
    "None": None,
    "Fraction": Fraction,
}


class Conversion(NamedTuple):
    """Turns a value into its content, which consists of other types, and back.

    Args:
        since: the release that has added the type. Members write the type once that release is
            active. Programs of earlier releases may have registered the type, so a registration
            takes precedence. None is only for the types of release 0.7, which refuse one. If a
            release after ``OLDEST_RELEASE`` adds a type, ``Admission`` must reject calls that
            contain it until all members can read it.
    """

    content_of: Callable[[Any], Any]
    value_of: Callable[[Any], Any]
    since: Release | None = None


def own_name(zone: Any) -> str | None:
    """Return the name of a fixed time zone, unless it follows from the offset."""
    name: str = zone.tzname(None)
    return None if name == timezone(zone.utcoffset(None)).tzname(None) else name


def is_fixed_zone(kind: type) -> bool:
    """Return whether ``kind`` is ``timezone`` or its equivalent in times that pydantic parsed."""
    return kind is timezone or (
        kind.__name__ == "TzInfo" and kind.__module__.startswith("pydantic_core")
    )


def _clock_content(value: Any) -> list[Any]:
    zone = value.tzinfo
    parts = [value.replace(tzinfo=None).isoformat(), zone, value.fold]
    if is_fixed_zone(type(zone)):
        parts[1] = timezone(zone.utcoffset(None))
        if (name := own_name(zone)) is not None:
            parts.append({ZONE_NAME: name})  # clients of level 1 ignore it
    return parts


def _clock_conversion(kind: type[datetime | time]) -> Conversion:
    def value_of(parts: list[Any]) -> Any:
        text, zone, fold, *named = parts
        if named:
            zone = timezone(zone.utcoffset(None), named[0][ZONE_NAME])
        value = kind.fromisoformat(text)
        if type(value) is datetime and type(fold) is int and not fold:
            return datetime.combine(value, value.time(), zone)  # faster than ``replace``
        return value.replace(tzinfo=zone, fold=fold)

    return Conversion(_clock_content, value_of)


def _zone_key(zone: Any) -> Any:
    if zone.key is None:
        raise TypeError("a ZoneInfo without a key cannot be replicated")
    return zone.key


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _with_new_nans(key: Any) -> Any:
    if isinstance(key, tuple):
        return tuple.__new__(type(key), map(_with_new_nans, key))
    return float("nan") if type(key) is float and key != key else key


def _distinct(keys: list[Any]) -> list[Any]:
    """Return keys that differ as the original ones did: ``json`` has one object for all NaNs."""
    seen: set[Any] = set()
    distinct = []
    for key in keys:
        distinct.append(_with_new_nans(key) if key in seen else key)
        seen.add(key)
    return distinct


def _dict_of(columns: list[list[Any]]) -> dict[Any, Any]:
    keys, values = columns
    value = dict(zip(keys, values, strict=True))
    return value if len(value) == len(keys) else dict(zip(_distinct(keys), values, strict=True))


def _set_conversion(kind: Any) -> Conversion:
    def value_of(items: list[Any]) -> Any:
        value = kind(items)
        return value if len(value) == len(items) else kind(_distinct(items))

    return Conversion(list, value_of)


def _ipv6_text(address: ipaddress.IPv6Address) -> str:
    """Return the long form; that of ``str`` differs between versions of Python."""
    return address.packed.hex(":", 2) + (f"%{address.scope_id}" if address.scope_id else "")


def _fraction_of(parts: list[int]) -> Fraction:
    numerator, denominator = parts  # alone, a text such as "1e999999999" would take hours
    return Fraction(numerator, denominator)


def received_fraction(parts: list[int]) -> Fraction:
    """Read a fraction in a call that is not logged yet. Stored fractions can have any size."""
    # A command that sets a timer has computed the value itself, and its result must not change.
    if CURRENT.get() is None and max(map(abs, parts)) >= _fraction_limit():
        raise TypeError(
            f"its numerator or denominator has more than {FRACTION_DIGITS_MAX:,} digits. Round it "
            "with limit_denominator(), or pass the two integers"
        )
    return _fraction_of(parts)


@functools.cache
def _fraction_limit() -> int:
    return int(10**FRACTION_DIGITS_MAX)


FIRST_CONVERSIONS: Final[dict[type, Conversion]] = {
    tuple: Conversion(list, tuple),
    set: _set_conversion(set),
    frozenset: _set_conversion(frozenset),
    dict: Conversion(lambda value: [list(value), list(value.values())], _dict_of),
    OrderedDict: Conversion(dict, OrderedDict),
    Counter: Conversion(dict, Counter),
    defaultdict: Conversion(
        lambda value: [value.default_factory.__name__, dict(value)],
        lambda parts: defaultdict(FIRST_FACTORIES[parts[0]], parts[1]),
    ),
    deque: Conversion(lambda value: [list(value), value.maxlen], lambda parts: deque(*parts)),
    bytes: Conversion(_base64, base64.b64decode),
    bytearray: Conversion(_base64, lambda text: bytearray(base64.b64decode(text))),
    date: Conversion(date.isoformat, date.fromisoformat),
    time: _clock_conversion(time),
    datetime: _clock_conversion(datetime),
    timedelta: Conversion(
        lambda value: [value.days, value.seconds, value.microseconds],
        lambda parts: timedelta(*parts),
    ),
    timezone: Conversion(lambda value: value.utcoffset(None), timezone),
    ZoneInfo: Conversion(_zone_key, decode_zone),
    Decimal: Conversion(str, Decimal),
    UUID: Conversion(str, UUID),
}
"""The conversions of level 1. A type's name is its tag."""

CONVERSIONS: Final[dict[type, Conversion]] = {
    **FIRST_CONVERSIONS,
    int: Conversion(hex, lambda text: int(text, 16)),  # Python limits the number of decimal digits
    PosixPath: Conversion(str, Path),
    **{
        kind: Conversion(str, kind)
        for kind in (
            PurePosixPath,
            PureWindowsPath,
            ipaddress.IPv4Address,
            ipaddress.IPv4Network,
            ipaddress.IPv4Interface,
        )
    },
    ipaddress.IPv6Address: Conversion(_ipv6_text, ipaddress.IPv6Address),
    ipaddress.IPv6Network: Conversion(
        lambda value: f"{_ipv6_text(value.network_address)}/{value.prefixlen}",
        ipaddress.IPv6Network,
    ),
    ipaddress.IPv6Interface: Conversion(
        lambda value: f"{_ipv6_text(value)}/{value.network.prefixlen}", ipaddress.IPv6Interface
    ),
    Fraction: Conversion(
        lambda value: [value.numerator, value.denominator],
        _fraction_of,
        since=STORED_FRACTIONS.since,
    ),
}
FIXED_TYPES: Final = frozenset(kind for kind, each in CONVERSIONS.items() if not each.since)
"""The types with a conversion that no program can register."""
SINCE_BY_TAG: Final[dict[str, Release]] = {
    kind.__name__: each.since for kind, each in CONVERSIONS.items() if each.since
}
