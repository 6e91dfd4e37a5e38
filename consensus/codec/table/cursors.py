"""The cursor of a page: the end of its last entry, as text that fits into a URL.

A cursor comes from outside. Reading one creates only the values that orders consist of, and each
rank gets its own type, so that the result can be compared with any entry.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import json
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from itertools import chain
from typing import Any, Final, NamedTuple

from consensus.codec.plain import dumps_json
from consensus.codec.table.keys import order_of
from consensus.codec.table.parts import Entry, Fields, last_order, part_of, rank_of, split
from consensus.codec.table.ranks import Rank
from consensus.codec.table.rowtree import Order

_MICROSECOND: Final = timedelta(microseconds=1)


class _Conversion(NamedTuple):
    """Between the value in an order and a value of JSON."""

    write: Callable[[Any], Any]
    read: Callable[[Any], Any]


def _read_number(text: str) -> Any:
    _, number = order_of(Decimal(text))  # it refuses NaN
    return number


def _naive(kind: type[datetime | time]) -> _Conversion:
    return _Conversion(kind.isoformat, lambda text: kind.fromisoformat(text).replace(tzinfo=None))


_BYTES: Final = _Conversion(bytes.hex, bytes.fromhex)
_DURATION: Final = _Conversion(
    lambda value: value // _MICROSECOND, lambda count: int(count) * _MICROSECOND
)
_BY_RANK: Final = {
    Rank.NUMBER: _Conversion(lambda value: str(Decimal(value)), _read_number),
    Rank.TEXT: _Conversion(str, str),
    Rank.BYTES: _BYTES,
    Rank.UUID: _Conversion(int, int),
    Rank.DATE: _Conversion(date.isoformat, date.fromisoformat),
    Rank.NAIVE_DATETIME: _naive(datetime),
    Rank.AWARE_DATETIME: _DURATION,
    Rank.TIMEDELTA: _DURATION,
    Rank.ADDRESS: _BYTES,
    Rank.NETWORK: _BYTES,
    Rank.TIME: _naive(time),
}


def cursor_of(parts: Entry, ordered: Fields) -> str:
    """Return the text of some parts. It begins with a checksum of the names of their fields."""
    orders = map(last_order, split(parts))
    text = dumps_json([_converted(order, reads=False) for order in orders])
    checksum = binascii.crc_hqx(dumps_json(ordered).encode(), 0)
    return f"{checksum:04x}" + base64.urlsafe_b64encode(text.encode()).decode().rstrip("=")


def parts_of(cursor: str, ordered: Fields) -> Entry:
    """Return the parts of these fields and of the key, or raise ``ValueError``."""
    with contextlib.suppress(ValueError, TypeError, ArithmeticError, LookupError, RecursionError):
        orders = json.loads(base64.urlsafe_b64decode(f"{cursor[4:]}=="))
        found = [part_of(_converted(order, reads=True)) for order in orders]
        parts = tuple(chain.from_iterable(found))
        is_canonical = cursor_of(parts, ordered) == cursor
        if (
            is_canonical
            and len(orders) == len(ordered) + 1
            and min(map(rank_of, found)) >= Rank.NONE
        ):
            return parts
    raise ValueError("this is not a cursor of these pages. Pass None for the first page")


def _converted(order: Any, *, reads: bool) -> Order:
    rank, *rest = order
    rank = int(rank)
    if conversion := _BY_RANK.get(rank):
        convert = conversion.read if reads else conversion.write
        return rank, convert(rest[0])
    if rank <= Rank.ENUM_NAMES:
        return rank, *map(str, rest)
    return rank, *[_converted(each, reads=reads) for each in rest]
