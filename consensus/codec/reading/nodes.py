"""Parses JSON into *nodes*, which no class of the program takes part in.

A node is what ``json`` returns, except that an object is a tuple of pairs. A ``dict`` would lose
the tag.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from itertools import repeat
from operator import add, contains, itemgetter
from typing import Any, Final

from consensus.codec.kinds.levels import unescaped
from consensus.codec.kinds.records import UNSET
from consensus.codec.table.rows import SEPARATOR
from consensus.runtime import fast_paths

UTC_TEXT: Final = '{"$":"timezone","$":{"$":"timedelta","$":[0,0,0]}}'
_RECORD_START: Final = re.compile(SEPARATOR + r'\{"\$":"((?:class|record) [^"]*)","\$":\{')
_UTC_TIME: Final = re.escape('{"$":"datetime","$":["') + '([^"]*)",' + re.escape(UTC_TEXT)
_scan: Final = json.JSONDecoder(object_pairs_hook=tuple).scan_once  # type: ignore[attr-defined]


def node_at(text: str, start: int) -> Any:
    """Return the node of the value that begins at an offset."""
    node, _ = _scan(text, start)
    return node


def row_node(text: str) -> Any:
    """Return the node of the row in the text of a key and its row."""
    node, _ = _scan(text, text.index(SEPARATOR) + 1)
    return node


def is_tagged(pairs: tuple[tuple[str, Any], ...]) -> bool:
    """Return whether the node of a JSON object has a tag and a content."""
    return len(pairs) == 2 and pairs[0][0] == pairs[1][0] == "$"


def _start_of(text: str) -> re.Match[str] | None:
    return _RECORD_START.search(text) if fast_paths.ENABLED else None


def record_start(texts: Sequence[str]) -> str:
    """Return the text that names the class of all rows; "" unless they are records of one class."""
    start = _start_of(texts[0])
    return start[0] if start and all(map(contains, texts, repeat(start[0]))) else ""


class RecordBatch:
    """Finds a field in the texts of many rows by its name, and parses only its values.

    That is certain if all rows are records of one class, and none has an unset field. Each row then
    has each declared field. So if the batch has the *label* ``"name":`` as often as it has rows, no
    label belongs to a key, an inner value or a text.
    """

    def __init__(self, texts: Sequence[str]) -> None:
        self._texts = texts
        self._whole = "".join(texts)
        start = _start_of(texts[0])
        is_uniform = start and self._whole.count(start[0]) == len(texts)
        self.tag = unescaped(start[1]) if start and is_uniform and UNSET not in self._whole else ""
        """The tag of all rows; "" if their fields cannot be found by labels."""

    def label_of(self, name: str) -> str:
        """Return the label of a declared field by its stored name; "" if it is ambiguous."""
        label = f"{json.dumps(name)}:"
        is_unique = name.isascii() and self._whole.count(label) == len(self._texts)
        return label if is_unique else ""

    def nodes(self, label: str) -> list[Any]:
        """Return the node of a field in each row."""
        starts = map(add, map(str.index, self._texts, repeat(label)), repeat(len(label)))
        return list(map(itemgetter(0), map(_scan, self._texts, starts)))

    def utc_clocks(self, label: str) -> list[str] | None:
        """Return the ISO text of a field in each row; None unless all are times in UTC."""
        pattern = re.compile(re.escape(label) + _UTC_TIME)
        clocks = pattern.findall(self._whole) if pattern.search(self._texts[0]) else []
        return clocks if len(clocks) == len(self._texts) else None
