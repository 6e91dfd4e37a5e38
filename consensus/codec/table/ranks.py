"""The groups of types whose values can be compared, in the order in which a table sorts them."""

from __future__ import annotations

from typing import Final


class Rank:
    """The first item of an order or part. Cursors contain these numbers, so they never change.

    This is no ``IntEnum``: the garbage collector would scan each tuple that contains a member.
    """

    ENUM_NAMES: Final = -1
    """Marks the last item of an order, which lists the names of the enums in the key."""
    NONE: Final = 0
    NUMBER: Final = 1
    TEXT: Final = 2
    BYTES: Final = 3
    UUID: Final = 4
    DATE: Final = 5
    NAIVE_DATETIME: Final = 6
    AWARE_DATETIME: Final = 7
    TIMEDELTA: Final = 8
    TUPLE: Final = 9
    ENUM: Final = 10
    """The last rank that a key can have."""
    ADDRESS: Final = 11
    NETWORK: Final = 12
    TIME: Final = 13
    EXTENDED: Final = 97
    """Marks an extended part. No index or cursor is sorted by it."""
    ELEMENTS: Final = 98
    """Marks a part with the values that a path finds in lists and sets."""
    UNORDERED: Final = 99
    AFTER_ALL: Final = 100


DESCRIPTIONS: Final = {
    Rank.NONE: "None",
    Rank.NUMBER: "a number",
    Rank.TEXT: "text",
    Rank.BYTES: "bytes",
    Rank.UUID: "a UUID",
    Rank.DATE: "a date",
    Rank.NAIVE_DATETIME: "a naive datetime",
    Rank.AWARE_DATETIME: "a datetime with a time zone",
    Rank.TIMEDELTA: "a timedelta",
    Rank.TUPLE: "a tuple",
    Rank.ADDRESS: "an IP address",
    Rank.NETWORK: "an IP network",
    Rank.TIME: "a time of day",
    Rank.UNORDERED: "a value without an order",
}
"""The words for each rank in a message."""
