"""Remembers idempotency keys for ten minutes after their full records had to make room.

A full record takes about 350 bytes, and a busy group has millions of keys in ten minutes. Even a
``set`` of short digests would take 80 bytes for each, and a snapshot would have to copy it while
the event loop waits. So the digests are packed into ``bytes`` objects, the *buckets*, which a
lookup searches. Buckets are immutable, so a snapshot copies only the lists that hold them.

Digests have no times of their own. They are added to the newest *generation* until that is full,
and a generation expires as a whole when its newest key does. A key may therefore last longer than
promised, but never shorter. For the same reason, a group with too many keys rejects new ones
instead of dropping old ones.

A lookup can find a digest by chance, also across the border of two others, in less than one of
10**13 calls. All members then agree that the call has an unknown outcome, which is safe.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Iterator
from typing import Any, Final

import attrs

# These are part of the log's meaning: all members of all releases must have the same.
KEY_LIFETIME_MS: Final = 600_000
GENERATION_KEYS: Final = 400_000
GENERATIONS_MAX: Final = 6
"""All but the oldest are within the lifetime, and hold the keys of 3,333 calls a second."""
DIGEST_BYTES: Final = 7
BUCKETS: Final = 4096

_LINE_BUCKETS: Final = 64


@attrs.define
class _Generation:
    newest_ms: int = 0
    count: int = 0
    buckets: list[bytes] = attrs.Factory(lambda: [b""] * BUCKETS)


def _locate(key: bytes) -> tuple[int, bytes]:
    """Return the bucket and the digest for the hash in a keyed header."""
    return int.from_bytes(key[-2:]) % BUCKETS, key[:DIGEST_BYTES]


class KeyDigests:
    """A set of keys that were applied. Any thread may look a key up."""

    def __init__(self) -> None:
        self._generations: tuple[_Generation, ...] = ()

    def __contains__(self, key: bytes) -> bool:
        bucket, digest = _locate(key)
        return any(digest in each.buckets[bucket] for each in self._generations)

    @property
    def is_full(self) -> bool:
        generations = self._generations
        return len(generations) >= GENERATIONS_MAX and generations[-1].count >= GENERATION_KEYS

    def add(self, key: bytes, used_ms: int) -> None:
        """Add a key that is no older than the others."""
        if not self._generations or self._generations[-1].count >= GENERATION_KEYS:
            self._generations += (_Generation(),)
        generation, (bucket, digest) = self._generations[-1], _locate(key)
        generation.buckets[bucket] += digest
        generation.count += 1
        generation.newest_ms = used_ms

    def expire(self, now_ms: int) -> int | None:
        """Drop the generations that have expired; return the time of their newest key, if any."""
        newest_ms = None
        while self._generations and self._generations[0].newest_ms + KEY_LIFETIME_MS < now_ms:
            newest_ms, self._generations = self._generations[0].newest_ms, self._generations[1:]
        return newest_ms

    def copy(self) -> KeyDigests:
        copy = KeyDigests()
        copy._generations = tuple(
            attrs.evolve(each, buckets=each.buckets.copy()) for each in self._generations
        )
        return copy

    def lines(self) -> Iterator[Any]:
        """Yield the lines of a snapshot. Each has a time, a count, and consecutive buckets."""
        for each in self._generations:
            for first in range(0, BUCKETS, _LINE_BUCKETS):
                buckets = each.buckets[first : first + _LINE_BUCKETS]
                texts = [b64encode(bucket).decode() for bucket in buckets]
                yield "digests", [each.newest_ms, each.count, first, texts]

    def load(self, newest_ms: int, count: int, first: int, texts: list[str]) -> None:
        """Add the items of the next of the ``lines``."""
        if not first:
            self._generations += (_Generation(newest_ms, count),)
        self._generations[-1].buckets[first : first + len(texts)] = map(b64decode, texts)
