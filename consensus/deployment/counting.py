"""Lets the compatibility check count each stored value once, even if it is decoded twice.

The check reports how many values a change affects, and counts them as they are decoded. But the
reader receives the JSON in chunks. It *scans* (tries to decode) a value before it knows whether the
value is complete, and otherwise goes back and decodes the same text again.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Any

from consensus.codec import ValueCodec
from consensus.codec.state.reader import JsonReader, KeptGroup


class CountingReader(JsonReader):
    """A reader that reports whether its last scan will be repeated.

    Args:
        settle: called before each scan. Its argument is True if the values of the last scan will be
            decoded again, so that their counts must be discarded.
    """

    def __init__(
        self, chunks: Iterable[bytes], codec: ValueCodec, settle: Callable[[bool], None]
    ) -> None:
        super().__init__(chunks, codec)
        self._settle = settle
        self._offset = 0
        """The position of the buffered text in the whole JSON document."""
        self._scanned: float = 0
        """Where the last scan ended in the whole document; infinite if it failed."""
        self._scan_once = self._scan
        self._scan = self._settle_and_scan

    def _settle_and_scan(self, text: str, at: int) -> tuple[Any, int]:
        self._settle(self._offset + at < self._scanned)
        self._scanned = math.inf
        value, end = self._scan_once(text, at)
        self._scanned = self._offset + end
        return value, end

    def _keep(self, group: KeptGroup) -> bytes:
        """Decode ``group``, a chunk of table rows, and return a JSON placeholder for those rows.

        The reader scans the placeholder instead of the rows. So they are decoded only once, and
        their values stay counted even if the reader goes back.
        """
        self._settle(self._offset < self._scanned)
        text = super()._keep(group)
        self._settle(False)
        return text

    def _next_chunk(self) -> bool:
        if not self._ended:
            self._offset += self._at
        return super()._next_chunk()
