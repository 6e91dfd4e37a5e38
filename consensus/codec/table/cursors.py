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
from typing import Any, Final

from consensus.codec.plain import dumps_json
from consensus.codec.table.keys import order_of
from consensus.codec.table.parts import ADDRESS, NETWORK, TIME, Entry, Fields, last_order, part_of
from consensus.codec.table.rowtree import Order

_WRITE, _READ = 0, 1
_MICROSECOND: Final = timedelta(microseconds=1)
_DURATION: Final = (lambda value: value // _MICROSECOND, lambda count: int(count) * _MICROSECOND)
_BY_RANK: Final[dict[int, tuple[Callable[[Any], Any], Callable[[Any], Any]]]] = {
    1: (lambda value: str(Decimal(value)), lambda text: order_of(Decimal(text))[1]),
    2: (str, str),
    **dict.fromkeys([3, ADDRESS, NETWORK], (bytes.hex, bytes.fromhex)),
    4: (int, int),
    5: (date.isoformat, date.fromisoformat),
    6: (datetime.isoformat, lambda text: datetime.fromisoformat(text).replace(tzinfo=None)),
    7: _DURATION,
    8: _DURATION,
    TIME: (time.isoformat, lambda text: time.fromisoformat(text).replace(tzinfo=None)),
}


def cursor_of(parts: Entry, ordered: Fields) -> str:
    """Return the text of some parts. It begins with a checksum of the names of their fields."""
    orders = [last_order(parts[at : at + 2]) for at in range(0, len(parts), 2)]
    text = dumps_json([_converted(order, _WRITE) for order in orders])
    checksum = binascii.crc_hqx(dumps_json(ordered).encode(), 0)
    return f"{checksum:04x}" + base64.urlsafe_b64encode(text.encode()).decode().rstrip("=")


def parts_of(cursor: str, ordered: Fields) -> Entry:
    """Return the parts of these fields and of the key, or raise ``ValueError``."""
    with contextlib.suppress(ValueError, TypeError, ArithmeticError, LookupError, RecursionError):
        orders = json.loads(base64.urlsafe_b64decode(f"{cursor[4:]}=="))
        parts = tuple([item for order in orders for item in part_of(_converted(order, _READ))])
        is_canonical = cursor_of(parts, ordered) == cursor
        if is_canonical and len(orders) == len(ordered) + 1 and min(parts[::2]) >= 0:
            return parts
    raise ValueError("this is not a cursor of these pages. Pass None for the first page")


def _converted(order: Any, direction: int) -> Order:
    rank, *rest = order
    if (rank := int(rank)) in _BY_RANK:
        return rank, _BY_RANK[rank][direction](rest[0])
    if rank < 0:  # the names of enumerations
        return rank, *map(str, rest)
    return rank, *[_converted(each, direction) for each in rest]
