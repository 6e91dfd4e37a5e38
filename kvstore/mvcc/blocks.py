"""The number of keys in each part of the index, so that a count does not scan its range.

The index is divided into *blocks* of consecutive keys. A count adds the numbers of the blocks in
its range, and scans only the two blocks at its ends. All blocks are in memory (one for about 300
keys), and each commit writes the changed ones to the ``blocks`` table.

The table is derived from the index. It is not replicated, and is no part of snapshots and hashes.
Its summary row names the state of the index that it describes. If that row is missing, or a release
without this table has written to the index since, the blocks are built again in one transaction.
"""

from __future__ import annotations

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from hashlib import blake2b
from typing import Final

from consensus.runtime.prefixes import common_prefix
from kvstore.mvcc.backend import Backend
from kvstore.mvcc.keyspace import Keyspace
from kvstore.mvcc.records import Damaged, add_checksum, count_live, verify_checksum

BLOCK_HEADS: Final = 256
"""Heads in a new block. A block is split at twice this size; two are merged at half of it."""

GROUP_BLOCKS: Final = 256
"""Consecutive blocks whose sum is cached."""

_SUMMARY_NAME: Final = b"summary"
_SUMMARY: Final = struct.Struct(">QQQ")
"""The revision, the number of rows in the index, and the number of blocks."""
_BLOCK: Final = struct.Struct(">II")
"""The numbers of heads and of live keys; the start of the block follows."""


class Blocks:
    """The blocks of one index. The store reports each change after it has written the index."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._keyspace = Keyspace(backend.index, backend.long)
        self._starts = [b""]
        """The least possible key of each block, ascending."""
        self._heads = [0]
        """The number of keys in each block, including deleted keys that are not compacted."""
        self._live = [0]
        self._group_sums: dict[int, int] = {}
        self._changed: set[bytes] = set()
        """Starts of the blocks that were changed or removed since the last ``save``."""

    def copy(self) -> Blocks:
        """Return the current numbers, for reading."""
        copy = Blocks(self._backend)
        copy._starts, copy._heads, copy._live = self._starts[:], self._heads[:], self._live[:]
        return copy

    # -- reading ---------------------------------------------------------------------------------

    def count(self, start: bytes, end: bytes | None) -> int:
        """Return the number of live keys in [start, end); None is the end of the index."""
        if end is not None and end <= start:
            return 0
        first = self._find(start)
        last = len(self._starts) if end is None else self._find(end)
        if first == last:
            return self._scan(start, end)[1]
        total = self._sum(first, last) - self._scan(self._starts[first], start)[1]
        return total if end is None else total + self._scan(self._starts[last], end)[1]

    def total(self) -> int:
        """Return the number of all live keys."""
        return self._sum(0, len(self._starts))

    def estimate_heads(self, start: bytes, end: bytes | None) -> int:
        """Return roughly how many more heads a scan of [start, end) reads than ``count`` does."""
        last = len(self._starts) - 1 if end is None else self._find(end)
        return (last - self._find(start)) * BLOCK_HEADS

    def estimate_live(self, start: bytes, end: bytes | None) -> int:
        """Return ``count`` without a scan, wrong by one block at most."""
        return self._sum(self._find(start), len(self._starts) if end is None else self._find(end))

    def skip_deleted(self, start: bytes, end: bytes | None) -> bytes:
        """Return where a scan for live keys in [start, end) can begin."""
        starts, at = self._starts, self._find(start)
        while not self._live[at] and at + 1 < len(starts) and (end is None or start < end):
            at += 1
            start = starts[at]
        return start

    def verify(self, key: bytes) -> bytes | None:
        """Compare the block of ``key`` with the index; return the start of the next block."""
        at = self._find(key)
        end = self._starts[at + 1] if at + 1 < len(self._starts) else None
        if self._scan(self._starts[at], end) != (self._heads[at], self._live[at]):
            raise Damaged("index", key, "the number of keys around it is wrong")
        return end

    def _find(self, key: bytes) -> int:
        return bisect_right(self._starts, key) - 1

    def _sum(self, first: int, last: int) -> int:
        """Return the number of live keys in the blocks [first, last)."""
        live, sums = self._live, self._group_sums
        if last - first < 2 * GROUP_BLOCKS:
            return sum(live[first:last])
        groups = range(first // GROUP_BLOCKS + 1, last // GROUP_BLOCKS)
        total = sum(live[first : groups.start * GROUP_BLOCKS])
        for group in groups:
            if group not in sums:
                sums[group] = sum(live[group * GROUP_BLOCKS : (group + 1) * GROUP_BLOCKS])
            total += sums[group]
        return total + sum(live[groups.stop * GROUP_BLOCKS : last])

    def _scan(self, start: bytes | None, end: bytes | None) -> tuple[int, int]:
        """Return the numbers of heads and of live keys that the index has in [start, end)."""
        total = live = 0
        while start is not None:
            _, heads, start = self._keyspace.batch(self._backend.txn, start, end, 2 * BLOCK_HEADS)
            total += len(heads)
            live += count_live(heads)
        return total, live

    # -- changing --------------------------------------------------------------------------------

    def add(self, key: bytes, heads: int, live: int) -> None:
        """Add to the numbers of heads and of live keys in the block of a key."""
        at = bisect_right(self._starts, key) - 1
        self._live[at] += live
        self._heads[at] += heads
        self._changed.add(self._starts[at])
        if self._group_sums:
            self._group_sums.pop(at // GROUP_BLOCKS, None)
        while heads and self._heads[at] >= 2 * BLOCK_HEADS:
            self._split(at)
            at += 1

    def add_all(self, keys: Sequence[bytes], heads: int, live: int) -> None:
        """Do ``add`` for each of some ascending keys."""
        starts, done = self._starts, 0
        while done < len(keys):
            at = self._find(keys[done])
            end = bisect_left(keys, starts[at + 1], done) if at + 1 < len(starts) else len(keys)
            self.add(keys[done], heads * (end - done), live * (end - done))
            done = end

    def compacted(self, keys: Sequence[bytes]) -> None:
        """Subtract the heads of ascending deleted keys, which compaction has removed."""
        starts, done = self._starts, 0
        while done < len(keys):
            at = self._find(keys[done])
            end = bisect_left(keys, starts[at + 1], done) if at + 1 < len(starts) else len(keys)
            self._subtract(at, end - done)
            done = end

    def _subtract(self, at: int, count: int) -> None:
        heads = self._heads
        heads[at] -= count
        self._changed.add(self._starts[at])
        if at and (not heads[at] or heads[at - 1] + heads[at] <= BLOCK_HEADS // 2):
            self._changed.add(self._starts[at - 1])
            del self._starts[at]
            heads[at - 1] += heads.pop(at)
            self._live[at - 1] += self._live.pop(at)
            self._group_sums.clear()

    def _split(self, at: int) -> None:
        heads, live, start = self._read_block(self._starts[at])
        if start is None:
            raise Damaged("index", self._starts[at], "rows after it are missing")
        self._starts.insert(at + 1, start)
        self._heads[at : at + 1] = heads, self._heads[at] - heads
        self._live[at : at + 1] = live, self._live[at] - live
        self._changed.add(start)
        self._group_sums.clear()

    def _read_block(self, start: bytes) -> tuple[int, int, bytes | None]:
        """Return the heads and live keys of a new block at ``start``, and the next start."""
        keys, heads, more = self._keyspace.batch(self._backend.txn, start, None, BLOCK_HEADS + 1)
        if more is None:
            return len(heads), count_live(heads), None
        shared_bytes = len(common_prefix(keys[-2:]))
        return len(heads) - 1, count_live(heads[:-1]), keys[-1][: shared_bytes + 1]

    # -- storing ---------------------------------------------------------------------------------

    def load(self, revision: int) -> bool:
        """Read the table; return False if it does not describe the index at ``revision``."""
        backend = self._backend
        with backend.txn.cursor(db=backend.blocks) as cursor:
            rows = {name: verify_checksum("block", name, stored) for name, stored in cursor}
        if rows.pop(_SUMMARY_NAME, None) != self._summary(revision, len(rows)):
            return False
        numbers = {row[_BLOCK.size :]: _BLOCK.unpack_from(row) for row in rows.values()}
        self._starts = sorted(numbers)
        self._heads = [numbers[start][0] for start in self._starts]
        self._live = [numbers[start][1] for start in self._starts]
        return True

    def build_steps(self, revision: int) -> Iterator[None]:
        """Fill the table from the index, which must not change meanwhile; the caller commits."""
        self._backend.txn.base.drop(self._backend.blocks, delete=False)
        self._starts, self._heads, self._live = [], [], []
        start: bytes | None = b""
        while start is not None:
            self._starts.append(start)
            heads, live, start = self._read_block(start)
            self._heads.append(heads)
            self._live.append(live)
            self._write(self._starts[-1])
            yield
        self.save(revision)

    def save(self, revision: int) -> None:
        """Write the changed blocks and the summary; the caller commits."""
        for start in self._changed:
            self._write(start)
        self._changed.clear()
        summary = add_checksum(_SUMMARY_NAME, self._summary(revision, len(self._starts)))
        self._backend.txn.put(_SUMMARY_NAME, summary, db=self._backend.blocks)

    def _write(self, start: bytes) -> None:
        """Write or remove the row of a block. Its name is a hash: starts may be of any length."""
        backend, at = self._backend, self._find(start)
        name = blake2b(start, digest_size=16).digest()
        if self._starts[at] == start:
            row = _BLOCK.pack(self._heads[at], self._live[at]) + start
            backend.txn.put(name, add_checksum(name, row), db=backend.blocks)
        else:
            backend.txn.delete(name, db=backend.blocks)

    def _summary(self, revision: int, blocks: int) -> bytes:
        # A write changes the revision, and compaction the number of rows.
        backend = self._backend
        rows = sum(
            backend.txn.base.stat(table)["entries"] for table in (backend.index, backend.long)
        )
        return _SUMMARY.pack(revision, rows, blocks)
