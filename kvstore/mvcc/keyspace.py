"""The key index: an ordered map of keys of any length, although LMDB keys end at 511 bytes.

A key of at most ``SEGMENT_BYTES`` is a row of the ``index`` table. A longer key is cut into
segments. All keys that share their first segments form a *node* in the ``long`` table. Each is
stored there as the node's name (a 16-byte hash of the shared prefix) and its last segment. A key
that continues below a segment has a *marker* in the parent node: the segment and one more byte. A
marker sorts after the key that ends with this segment and before all greater segments. A scan that
descends at each marker therefore returns all keys in byte order. A marker exists exactly while its
node has rows.

A short key takes one LMDB operation. A long key takes one to read; to write, one for each segment
that no other key shares.

A key that is not found is reported as missing only after ``kvstore.mvcc.missing`` has excluded a
damaged page. All methods raise ``Damaged``.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import partial
from hashlib import blake2b
from typing import Final

from kvstore.mvcc.batches import read_rows
from kvstore.mvcc.missing import OUT_OF_ORDER, verify_missing, verify_scan_start
from kvstore.mvcc.records import Damaged, add_checksum, verify_checksum, verify_checksums
from kvstore.mvcc.transactions import Table, Transaction

SEGMENT_BYTES: Final = 480
"""With the node's name and a marker's byte, a segment fits into an LMDB key of 511 bytes."""

NODE_BYTES: Final = 16
_MARKER: Final = b"\1"

BATCH_KEY_BYTES: Final = 2**20
"""Bytes of long keys after which a batch ends."""

Batch = tuple[Sequence[bytes], Sequence[bytes], bytes | None]
"""Keys, their values, and the start of the next batch, or None at the end of the range."""


class Keyspace:
    """An ordered map from keys to values; each method gets the LMDB transaction to use.

    Args:
        root: the table of short keys, and of markers for the first segments of long ones.
        long: the table of all other nodes.
        segment: bytes in one segment; tests set small values.
    """

    def __init__(self, root: Table, long: Table, segment: int = SEGMENT_BYTES) -> None:
        self._root = root
        self._long = long
        self._segment = segment

    def get(self, txn: Transaction, key: bytes) -> bytes | None:
        """Return the value of ``key``, or None."""
        if len(key) <= self._segment:
            value = txn.get(key, None, self._root)
            if value is None:
                verify_missing(txn, self._root, "index", key)
            return value
        cut = (len(key) - 1) // self._segment * self._segment
        prefix = key[:cut]
        node = blake2b(prefix, digest_size=NODE_BYTES).digest()
        name = node + key[cut:]
        value = txn.get(name, None, self._long)
        if value is None:
            checksum_name = partial(self._checksum_name, node, prefix)
            verify_missing(txn, self._long, "index", name, checksum_name)
        return value

    def get_all(self, txn: Transaction, keys: Sequence[bytes]) -> dict[bytes, bytes]:
        """Return the verified values of those of some ascending keys that the index has."""
        found, at = {}, 0
        short = self._are_short(keys)
        while at < len(keys):
            key = keys[at]
            at += 1
            value = txn.get(key, None, self._root) if short else self.get(txn, key)
            if value is not None:
                found[key] = value
            elif short:  # All keys before the next row are missing, too.
                following = verify_missing(txn, self._root, "index", key)
                at = len(keys) if following is None else bisect_left(keys, following, at)
        verify_checksums("index", [*found], [*found.values()])
        return found

    def _are_short(self, keys: Sequence[bytes]) -> bool:
        return not keys or max(map(len, keys)) <= self._segment

    def _checksum_name(self, node: bytes, prefix: bytes, name: bytes) -> bytes | None:
        """Return the name that a row's checksum covers: the whole key, known in this node only."""
        if len(name) > NODE_BYTES + self._segment:
            return name
        return prefix + name[NODE_BYTES:] if name.startswith(node) else None

    def put(self, txn: Transaction, key: bytes, value: bytes) -> None:
        """Set the value of ``key``."""
        if len(key) <= self._segment:
            txn.put(key, value, self._root)
            return
        names = self._row_names(key)
        txn.put(names[-1], value, db=self._long)
        for level in range(len(names) - 2, -1, -1):
            name = names[level] + _MARKER
            table = self._long if level else self._root
            if txn.get(name, None, table) is not None:
                return
            txn.put(name, add_checksum(name, b""), table)

    def put_all(self, txn: Transaction, keys: Sequence[bytes], values: Sequence[bytes]) -> None:
        """Set the values of one or more keys."""
        if self._are_short(keys):
            txn.put_all(keys, values, self._root)
        else:
            for key, value in zip(keys, values, strict=True):
                self.put(txn, key, value)

    def delete(self, txn: Transaction, key: bytes) -> bool:
        """Remove ``key``; return whether it was there."""
        if len(key) <= self._segment:
            return txn.delete(key, db=self._root)
        names = self._row_names(key)
        if not txn.delete(names[-1], db=self._long):
            return False
        with txn.cursor(db=self._long) as cursor:
            for level in range(len(names) - 1, 0, -1):
                node = names[level][:NODE_BYTES]
                if cursor.set_range(node) and cursor.key()[:NODE_BYTES] == node:
                    break
                txn.delete(names[level - 1] + _MARKER, db=self._long if level > 1 else self._root)
        return True

    def delete_all(self, txn: Transaction, keys: Sequence[bytes]) -> None:
        """Remove some keys."""
        if self._are_short(keys):
            txn.delete_all(keys, self._root)
        else:
            for key in keys:
                self.delete(txn, key)

    def scan(
        self, txn: Transaction, start: bytes, end: bytes | None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, value) in byte order from ``start`` to before ``end`` (None: to the last).

        The caller must not write through ``txn`` until the scan has ended or is closed.
        """
        segment = self._segment
        first = start[:segment] or b"\0"
        verify_scan_start(txn, self._root, "index", first)
        last = b""
        with txn.cursor(db=self._root) as cursor:
            if not cursor.set_range(first):
                return
            for name, value in cursor:
                if name <= last:
                    raise Damaged("index", name, OUT_OF_ORDER)
                last = name
                if len(name) > segment:
                    prefix = name[:segment]
                    if end is not None and prefix >= end:
                        return
                    verify_checksum("index", name, value)
                    yield from self._scan_node(txn, prefix, start, end)
                    continue
                if end is not None and name >= end:
                    return
                if name >= start:
                    yield name, value

    def batch(self, txn: Transaction, start: bytes, end: bytes | None, limit: int) -> Batch:
        """Return the first rows of ``scan``, at most ``limit``, with verified checksums."""
        if len(start) > self._segment or len(end or b"") > self._segment:
            return self._long_batch(txn, start, end, limit)
        start = start or b"\0"
        if end is not None and end <= start:
            return (), (), None
        verify_scan_start(txn, self._root, "index", start)
        with txn.cursor(self._root) as cursor:
            keys, values, full = read_rows(cursor, "index", start, end, limit, BATCH_KEY_BYTES)
        if not self._are_short(keys):
            return self._long_batch(txn, start, end, limit)
        return keys, values, keys[-1] + b"\0" if full else None

    def _long_batch(self, txn: Transaction, start: bytes, end: bytes | None, limit: int) -> Batch:
        keys, values, size = [], [], 0
        for key, value in self.scan(txn, start, end):
            verify_checksum("index", key, value)
            keys.append(key)
            values.append(value)
            if len(keys) == limit or size > BATCH_KEY_BYTES:
                return keys, values, key + b"\0"
            size += len(key)
        return keys, values, None

    def verify_markers(self, txn: Transaction, key: bytes) -> None:
        """Check that a scan finds an existing key: none of its markers is missing."""
        names = self._row_names(key) if len(key) > self._segment else []
        for level, name in enumerate(names[:-1]):
            stored = txn.get(name + _MARKER, None, self._long if level else self._root)
            if stored is None:
                raise Damaged("index", name + _MARKER, "missing")
            verify_checksum("index", name + _MARKER, stored)

    def _scan_node(
        self, txn: Transaction, prefix: bytes, start: bytes, end: bytes | None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Scan a node and all nodes below it; iterative, because keys may have 3000 levels.

        ``parts`` is the prefix of the current node. It is joined, and compared with ``end``, only
        where a key ends. ``on_start_path``: whether ``start`` begins with it.
        """
        segment = self._segment
        hasher = blake2b(prefix, digest_size=NODE_BYTES)
        on_start_path = start[:segment] == prefix
        parts = [prefix]
        stack = [
            (hasher, on_start_path, self._scan_rows(txn, hasher, start, segment, on_start_path))
        ]
        while stack:
            hasher, on_start_path, rows = stack[-1]
            for tail, value in rows:
                if len(tail) > segment:
                    verify_checksum("index", hasher.digest() + tail, value)
                    depth = segment * len(parts)
                    on_start_path = (
                        on_start_path and start[depth : depth + segment] == tail[:segment]
                    )
                    hasher = hasher.copy()
                    hasher.update(tail[:segment])
                    parts.append(tail[:segment])
                    below = self._scan_rows(txn, hasher, start, depth + segment, on_start_path)
                    stack.append((hasher, on_start_path, below))
                    break
                key = b"".join(parts) + tail
                if end is not None and key >= end:
                    return
                if key >= start:
                    yield key, value
            else:
                stack.pop()
                parts.pop()

    def _scan_rows(
        self,
        txn: Transaction,
        hasher: blake2b,
        start: bytes,
        depth: int,
        on_start_path: bool,
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield (last segment, value) of a node's rows that lead to keys from ``start`` on."""
        node = hasher.digest()
        first = node + start[depth : depth + self._segment] if on_start_path else node
        with txn.cursor(db=self._long) as cursor:
            if not cursor.set_range(first):
                return
            for name, value in cursor:
                if name[:NODE_BYTES] != node:
                    return
                yield name[NODE_BYTES:], value

    def _row_names(self, key: bytes) -> list[bytes]:
        """Return the row name of each segment of a long key, from the root down."""
        segment = self._segment
        names = [key[:segment]]
        hasher = blake2b(digest_size=NODE_BYTES)
        for cut in range(segment, len(key), segment):
            hasher.update(key[cut - segment : cut])
            names.append(hasher.copy().digest() + key[cut : cut + segment])
        return names
