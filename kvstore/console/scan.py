"""Reads key ranges page by page, for a limited time."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Final

from kvstore.auth.permissions import OPEN_END
from kvstore.console.arguments import KeyRange, encode
from kvstore.console.calls import UserCalls
from kvstore.pb.mvccpb_pb2 import KeyValue

DURATION_S: Final = 0.5
"""Time after which a request returns what it has found, and the key at which to continue."""
FIRST_PAGE_KEYS: Final = 16
PAGE_KEYS_MAX: Final = 2048
PAGE_VALUES_MAX: Final = 256
PAGE_BYTES: Final = 1024 * 1024


def prefix_end(prefix: bytes) -> bytes:
    """Return the range end for all keys with a prefix."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else OPEN_END


class Scan:
    """A position in sorted, disjoint key ranges.

    Reads are serializable, so that they also work without a quorum.
    """

    def __init__(
        self,
        calls: UserCalls,
        ranges: Sequence[KeyRange],
        *,
        values: bool = False,
        revision: int = 0,
        duration_s: float = DURATION_S,
    ) -> None:
        self._calls = calls
        self._ranges = list(ranges)
        self._values = values
        self._revision = revision
        self._limit = FIRST_PAGE_KEYS
        self._duration_s = duration_s
        self._deadline: float | None = None

    @property
    def active(self) -> bool:
        """Whether there are keys left, and time to read them."""
        return bool(self._ranges) and (self._deadline is None or time.monotonic() < self._deadline)

    @property
    def next_key(self) -> str | None:
        """The first key that was not read, in base64; None at the end."""
        return encode(self._ranges[0][0]) if self._ranges else None

    async def read(self) -> Sequence[KeyValue]:
        """Return the next page, which may be empty."""
        self._deadline = self._deadline or time.monotonic() + self._duration_s
        await asyncio.sleep(0)  # A serializable read may return without yielding.
        start, end = self._ranges.pop(0)
        response = await self._calls.unary(
            "KV/Range",
            key=start,
            range_end=end,
            limit=self._limit,
            revision=self._revision,
            keys_only=not self._values,
            serializable=True,
        )
        pairs: Sequence[KeyValue] = response.kvs
        if response.more:
            self._ranges.insert(0, (pairs[-1].key + b"\0", end))
            fitting = max(1, len(pairs) * PAGE_BYTES // response.ByteSize())
            most = PAGE_VALUES_MAX if self._values else PAGE_KEYS_MAX
            self._limit = min(4 * self._limit, fitting, most)
        return pairs

    async def skip_to(self, key: bytes) -> int:
        """Continue at ``key``; return the number of skipped keys."""
        skipped = 0
        while self._ranges and self._ranges[0][0] < key:
            start, end = self._ranges.pop(0)
            if end == OPEN_END or end > key:
                self._ranges.insert(0, (key, end))
                end = key
            response = await self._calls.unary(
                "KV/Range", key=start, range_end=end, count_only=True, serializable=True
            )
            skipped += response.count
        if skipped > self._limit:
            self._limit = FIRST_PAGE_KEYS
        return skipped
