"""Reads a state so that a check can count its values, although some are decoded several times."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Any

from consensus.codec import ValueCodec
from consensus.codec.state.reader import JsonReader, KeptGroup


class CountingReader(JsonReader):
    """Tells which scans were in vain.

    The reader scans a value before it knows whether the value is complete in the available text,
    and otherwise goes back.

    Args:
        settle: called before each scan, with whether the last scan's values are decoded again.
    """

    def __init__(
        self, chunks: Iterable[bytes], codec: ValueCodec, settle: Callable[[bool], None]
    ) -> None:
        super().__init__(chunks, codec)
        self._settle = settle
        self._offset = 0
        """The place of the available text in the whole text."""
        self._scanned: float = 0
        """Where the last scan has ended in the whole text; infinite if it has failed."""
        self._scan_once = self._scan
        self._scan = self._settle_and_scan

    def _settle_and_scan(self, text: str, at: int) -> tuple[Any, int]:
        self._settle(self._offset + at < self._scanned)
        self._scanned = math.inf
        value, end = self._scan_once(text, at)
        self._scanned = self._offset + end
        return value, end

    def _keep(self, group: KeptGroup) -> bytes:
        """Count the values that reading the group decodes. No scan repeats them."""
        self._settle(self._offset < self._scanned)
        text = super()._keep(group)
        self._settle(False)
        return text

    def _next_chunk(self) -> bool:
        if not self._ended:
            self._offset += self._at
        return super()._next_chunk()
