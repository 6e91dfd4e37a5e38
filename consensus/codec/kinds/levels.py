"""Versions of the format. Each text is written in the lowest one that can hold its value."""

from __future__ import annotations

import enum
import json
import re
from typing import Final

from consensus.codec.kinds.conversions import FIRST_CONVERSIONS, SINCE_BY_TAG, ZONE_NAME


class Level(enum.IntEnum):
    """What the reader of a text must understand."""

    PLAIN = 0
    """JSON."""
    TAGGED_1 = 1
    """Built-in types, dates, records and enumerations."""
    TAGGED_2 = 2
    """Also shared objects, models, paths, addresses and registered types."""
    TAGGED_3 = 3
    """Also ordinary objects, exceptions, objects inside themselves, columns and tables.

    Each conversion with a ``since`` is of this level, so a codec of level 2 never writes it.
    """
    NEWEST = TAGGED_3


TRAILERS: Final = ("", '\n"tagged values 1"', '\n"tagged values 2"', '\n"tagged values 3"')
"""What follows a snapshot, by level. A release refuses a trailer that it does not know."""

_FIRST_TAGS: Final = frozenset({"class", *(kind.__name__ for kind in FIRST_CONVERSIONS)})
_THIRD_TAGS: Final = frozenset(
    {"object", "copy", "error", "Pattern", "Random", "empty", "joined", "columns", "table"}
).union(SINCE_BY_TAG)
TAG: Final = re.compile(r'\{"\$":"([^"]*)","\$":')
"""Its group has the escapes of JSON; see ``unescaped``."""


def unescaped(tag: str) -> str:
    """Return a tag that a pattern has found in JSON, which escapes each letter outside ASCII."""
    return str(json.loads(f'"{tag}"')) if "\\" in tag else tag


def class_names_in(text: str) -> set[str]:
    """Return the names of the classes in a text of ``ValueCodec.dumps``."""
    return {unescaped(tag).partition(" ")[2] for tag in TAG.findall(text)} - {""}


def level_of_tag(tag: str) -> Level:
    """Return the level that introduced a tag."""
    family = tag.partition(" ")[0]
    if family in _FIRST_TAGS:
        return Level.TAGGED_1
    return Level.TAGGED_3 if family in _THIRD_TAGS else Level.TAGGED_2


def level_of(text: str) -> Level:
    """Return the level that a text needs. It must have been written by a ``ValueCodec``."""
    level = max(map(level_of_tag, set(TAG.findall(text))), default=Level.PLAIN)
    return Level.TAGGED_2 if level is Level.TAGGED_1 and f',{{"{ZONE_NAME}":' in text else level
