"""The format of pagination cursors, which encode a row's position as a URL-safe string.

A *position* has the values by which a view sorts a row: its ``order_by`` fields, and then its key.
Each value is in the form of an *order*, a tuple of its type's *rank* and the value itself.

A cursor is untrusted input. Parsing one creates only the plain values that orders consist of, and
converts each to the type of its rank, so that comparing it with an index entry cannot raise. There
are two formats:

1. A checksum of the field names in four hexadecimal digits, and then the position.
2. From release 0.8 on, "v" and then that checksum, an ``Issuer``, the position and a digest. If the
   position is too long, it is cut off within its first long value, and the digest is the hash of
   the whole position. Otherwise the digest is empty.

A number is a decimal string. A ``Fraction`` is two hexadecimal numbers, as in "-1/a".
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import functools
import hashlib
import json
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from itertools import chain
from typing import Any, Final, NamedTuple

from consensus.codec.plain import dumps_json
from consensus.codec.table.keys import order_of
from consensus.codec.table.parts import (
    PART_SIZE,
    Entry,
    Fields,
    last_order,
    part_of,
    rank_of,
    split,
)
from consensus.codec.table.ranks import Rank
from consensus.codec.table.rowtree import Order
from consensus.runtime.behaviours import ISSUED_CURSORS, TUPLE_AND_FRACTION_LOOKUPS
from consensus.runtime.releases import Release

NOT_A_CURSOR: Final = "this is not a cursor of these pages. Pass None for the first page"
CHARACTERS_MAX: Final = 2000
"""A longer cursor is shortened. Servers and proxies limit a URL to between 4 and 8 kB."""
FRACTION_CHARACTERS_MAX: Final = 20_000
"""The time to reduce or compare a fraction grows with the square of its length."""
_KEPT_CHARACTERS: Final = 128
_SECOND_FORM: Final = "v"
_CHECKSUM_DIGITS: Final = 4
_DIGEST_DIGITS: Final = 16
_MICROSECOND: Final = timedelta(microseconds=1)


class _Conversion(NamedTuple):
    """How the values of one rank are written to a cursor's JSON, and read back from it."""

    write: Callable[[Any], Any]
    read: Callable[[Any], Any]


def _write_number(number: Any) -> str:
    if type(number) is Fraction:  # Python limits the number of decimal digits
        return f"{number.numerator:x}/{number.denominator:x}"
    return str(Decimal(number))


def _read_number(text: str) -> Any:
    if type(text) is str and "/" in text and len(text) <= FRACTION_CHARACTERS_MAX:
        numerator, denominator = text.split("/")
        return Fraction(int(numerator, 16), int(denominator, 16))
    _, number = order_of(Decimal(text))  # it refuses NaN
    return number


def _naive(kind: type[datetime | time]) -> _Conversion:
    return _Conversion(kind.isoformat, lambda text: kind.fromisoformat(text).replace(tzinfo=None))


_BYTES: Final = _Conversion(bytes.hex, bytes.fromhex)
_DURATION: Final = _Conversion(
    lambda value: value // _MICROSECOND, lambda count: int(count) * _MICROSECOND
)
_BY_RANK: Final = {
    Rank.NUMBER: _Conversion(_write_number, _read_number),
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


class Issuer(NamedTuple):
    """The table and the state machine version that created a cursor."""

    table: int
    """The checksum of the name of the table's attribute; 0 if the table is not an attribute."""
    version: int
    """The active version of the machine; 0 outside its calls."""


class Cursor(NamedTuple):
    """The content of a cursor."""

    position: Entry
    issuer: Issuer | None = None
    """None in the first form."""
    digest: str = ""
    """The ``digest_of`` the whole position, if ``position`` is ``shortened``."""


def text_of(cursor: Cursor, ordered: Fields) -> str:
    """Encode a cursor for a view that is sorted by the fields ``ordered``."""
    checksum = _checksum_of(ordered)
    orders = _orders_of(cursor.position)
    if cursor.issuer is None:
        return f"{checksum:04x}{_encoded(orders)}"
    return _SECOND_FORM + _encoded([checksum, *cursor.issuer, orders, cursor.digest])


def issue(position: Entry, ordered: Fields, issuer: Issuer | None) -> str:
    """Return the cursor for a position, shortened if it is too long and the format allows that."""
    text = text_of(Cursor(position, issuer), ordered)
    if issuer is None or len(text) <= CHARACTERS_MAX or (start := shortened(position)) is None:
        return text
    return text_of(Cursor(start, issuer, digest_of(position)), ordered)


def parse(text: str, ordered: Fields, release: Release) -> Cursor:
    """Decode a cursor for a view that is sorted by ``ordered``, or raise ``ValueError``.

    The result must encode to ``text`` again, which also verifies the checksum of the field names.
    """
    with contextlib.suppress(ValueError, TypeError, ArithmeticError, LookupError, RecursionError):
        issuer, digest = None, ""
        if ISSUED_CURSORS.applies_in(release) and text[:1] == _SECOND_FORM:
            _, table, version, orders, digest = _decoded(text[1:])
            issuer = Issuer(int(table), int(version))
        else:
            orders = _decoded(text[_CHECKSUM_DIGITS:])
        found = [part_of(_converted(order, reads=True)) for order in orders]
        if not TUPLE_AND_FRACTION_LOOKUPS.applies_in(release) and any(map(_has_fraction, found)):
            raise ValueError(NOT_A_CURSOR)
        cursor = Cursor(tuple(chain.from_iterable(found)), issuer, str(digest))
        has_size = len(found) == len(ordered) + 1 or (digest and len(found) <= len(ordered))
        if has_size and min(map(rank_of, found)) >= Rank.NONE and text_of(cursor, ordered) == text:
            return cursor
    raise ValueError(NOT_A_CURSOR)


def _has_fraction(item: Any) -> bool:
    return any(map(_has_fraction, item)) if type(item) is tuple else type(item) is Fraction


def digest_of(position: Entry) -> str:
    """Return the hash by which a shortened cursor recognizes its row."""
    return hashlib.sha256(dumps_json(_orders_of(position)).encode()).hexdigest()[:_DIGEST_DIGITS]


def shortened(position: Entry) -> Entry | None:
    """Cut off a position within its first long string or bytes value; None if it has none.

    All positions with the same result are adjacent, and none of them is lower than the result. So a
    scan that starts at the result finds the original row.
    """
    for number, part in enumerate(split(position)):
        if start := _shortened_order(last_order(part)):
            return position[: number * PART_SIZE] + part_of(start)
    return None


def _shortened_order(order: Order) -> Order | None:
    rank, *rest = order
    if rank in (Rank.TEXT, Rank.BYTES):
        (value,) = rest
        return (rank, value[:_KEPT_CHARACTERS]) if len(value) >= _KEPT_CHARACTERS else None
    for number, inner in enumerate(rest if rank in (Rank.TUPLE, Rank.ENUM) else ()):
        if start := _shortened_order(inner):
            return rank, *rest[:number], start
    return None


@functools.lru_cache(maxsize=1024)
def _checksum_of(ordered: Fields) -> int:
    return binascii.crc_hqx(dumps_json(ordered).encode(), 0)


def _orders_of(position: Entry) -> list[Order]:
    return [_converted(last_order(part), reads=False) for part in split(position)]


def _encoded(content: Any) -> str:
    return base64.urlsafe_b64encode(dumps_json(content).encode()).decode().rstrip("=")


def _decoded(text: str) -> Any:
    return json.loads(base64.urlsafe_b64decode(f"{text}=="))


def _converted(order: Any, *, reads: bool) -> Order:
    """Convert the values in an order to JSON values, or with ``reads``, back from them.

    For example, ``(Rank.NUMBER, 5)`` is written as ``(Rank.NUMBER, "5")``.
    """
    rank, *rest = order
    rank = int(rank)
    if conversion := _BY_RANK.get(rank):
        convert = conversion.read if reads else conversion.write
        return rank, convert(rest[0])
    if rank <= Rank.ENUM_NAMES:
        return rank, *map(str, rest)
    return rank, *[_converted(each, reads=reads) for each in rest]
