"""Omits most rows of a snapshot's large tables, for a check that needs only their cost."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from time import monotonic
from typing import Final

from consensus.machines.state.stored_rows import BETWEEN_GROUPS, GROUP_START
from consensus.runtime import fast_paths

FIRST_GROUPS: Final = fast_paths.limit(100, off=fast_paths.NEVER)
"""These groups of each table stay. They have the rows in which the fields of indexes are sought."""
SAMPLE_INTERVAL: Final = 16
_PIECE_BYTES_MAX: Final = 128 * 1024
"""Longer text without the end of a group is passed on, so that it is not searched again."""


class RowSample:
    """The sample of one machine's snapshot."""

    def __init__(self) -> None:
        self._omitted_bytes = 0
        self._sampled_bytes = 0
        self._sampled_s = 0.0

    @property
    def omitted_s(self) -> float:
        """The time that the reader would have needed for the omitted rows, by its other rows."""
        return self._sampled_s * self._omitted_bytes / max(self._sampled_bytes, 1)

    def of(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        """Yield a valid snapshot. Only groups between two others of their table are omitted."""
        rest, number = b"", 0
        for chunk in chunks:
            *pieces, rest = (rest + chunk).split(BETWEEN_GROUPS)
            for piece in pieces:
                number = 1 if GROUP_START in piece else number + 1
                if number == 1:  # the piece has more than a group
                    yield piece + BETWEEN_GROUPS
                elif number <= FIRST_GROUPS or number % SAMPLE_INTERVAL == 0:
                    yield from self._timed(piece + BETWEEN_GROUPS)
                else:
                    self._omitted_bytes += len(piece) + len(BETWEEN_GROUPS)
            if len(rest) > _PIECE_BYTES_MAX:
                yield rest[: -len(BETWEEN_GROUPS)]
                rest, number = rest[-len(BETWEEN_GROUPS) :], 0
        yield rest

    def _timed(self, group: bytes) -> Iterator[bytes]:
        began_s = monotonic()
        yield group
        self._sampled_s += monotonic() - began_s
        self._sampled_bytes += len(group)
