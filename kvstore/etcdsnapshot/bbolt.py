"""The file format of bbolt, etcd's database, and a reader for it.

A file consists of pages. Pages 0 and 1 are meta pages; the valid one with the higher transaction ID
points to the root of a B+ tree of buckets, each of which is a B+ tree of keys and values. A node of
a tree takes one page and any number of overflow pages. Only meta pages have a checksum.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from typing import BinaryIO, Final, NamedTuple

from consensus.errors import DataDamaged
from consensus.runtime.system.files import pread

MAGIC: Final = 0xED0CDAED
VERSION: Final = 2
META_PAGES: Final = 2

BRANCH_PAGE: Final = 0x01
LEAF_PAGE: Final = 0x02
META_PAGE: Final = 0x04
FREELIST_PAGE: Final = 0x10
BUCKET_FLAG: Final = 0x01
"""Flag of a leaf element whose value is a bucket."""

PAGE_HEADER: Final = struct.Struct("<QHHI")
"""Page ID, type, number of elements, number of overflow pages."""
BRANCH_ELEMENT: Final = struct.Struct("<IIQ")
"""Distance from the element to its key, length of the key, page ID of the child."""
LEAF_ELEMENT: Final = struct.Struct("<IIII")
"""Flags, distance from the element to its key, lengths of the key and of the value after it."""
BUCKET_HEADER: Final = struct.Struct("<QQ")
"""Root page ID and sequence. If the ID is 0, the bucket's only leaf follows the header."""

_META: Final = struct.Struct("<IIIIQQQQQ")
_PAGE_SIZES: Final = tuple(2**power for power in range(10, 17))


class Meta(NamedTuple):
    """The content of a meta page."""

    magic: int
    version: int
    page_bytes: int
    flags: int
    root: int
    sequence: int
    freelist: int
    pages: int
    transaction: int

    def encode(self) -> bytes:
        """Return the fields and their checksum, a 64-bit FNV-1a."""
        packed = _META.pack(*self)
        checksum = 0xCBF29CE484222325
        for byte in packed:
            checksum = (checksum ^ byte) * 0x100000001B3 % 2**64
        return packed + checksum.to_bytes(8, "little")


def is_bbolt_file(beginning: bytes) -> bool:
    """Return whether these are the first bytes of a bbolt file."""
    return beginning.startswith(MAGIC.to_bytes(4, "little"), PAGE_HEADER.size)


def damaged(problem: str) -> DataDamaged:
    """Return the error for a database that cannot be read."""
    return DataDamaged(f"the database is damaged: {problem}")


class Reader:
    """Reads the buckets of an open file. Raises ``DataDamaged`` if their structure is invalid."""

    def __init__(self, file: BinaryIO) -> None:
        self._descriptor = file.fileno()
        self._meta = self._newest_meta()
        self.size_bytes = self._meta.pages * self._meta.page_bytes
        """The size of all pages; the file may be longer."""
        if os.fstat(self._descriptor).st_size < self.size_bytes:
            raise damaged(f"the file is shorter than its {self.size_bytes} bytes of pages")
        self._buckets = dict(self._scan(BUCKET_HEADER.pack(self._meta.root, 0)))

    @property
    def buckets(self) -> list[bytes]:
        """The names of the buckets, sorted."""
        return list(self._buckets)

    def items(self, bucket: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys and values of a bucket in order; a missing bucket has none."""
        return self._scan(self._buckets[bucket]) if bucket in self._buckets else iter(())

    def _newest_meta(self) -> Meta:
        first = self._read_meta(0)
        offsets = (first.page_bytes,) if first else _PAGE_SIZES
        valid = [meta for meta in (first, *map(self._read_meta, offsets)) if meta]
        if not valid:
            raise damaged("it has no valid meta page")
        return max(valid, key=lambda meta: meta.transaction)

    def _read_meta(self, offset: int) -> Meta | None:
        stored = pread(self._descriptor, _META.size + 8, offset + PAGE_HEADER.size)
        meta = Meta(*_META.unpack_from(stored.ljust(_META.size)))
        known = (meta.magic, meta.version) == (MAGIC, VERSION) and meta.page_bytes in _PAGE_SIZES
        return meta if known and meta.encode() == stored else None

    def _scan(self, bucket: bytes) -> Iterator[tuple[bytes, bytes]]:
        last = None
        try:
            for leaf in self._leaves(bucket):
                for offset in _element_offsets(leaf):
                    _, distance, key_bytes, value_bytes = LEAF_ELEMENT.unpack_from(leaf, offset)
                    key_end = offset + distance + key_bytes
                    key = leaf[offset + distance : key_end]
                    if key_end + value_bytes > len(leaf):
                        raise damaged("a value exceeds its page")
                    if last is not None and key <= last:
                        raise damaged("its keys are not in order")
                    last = key
                    yield key, leaf[key_end : key_end + value_bytes]
        except struct.error:
            raise damaged("an element exceeds its page") from None

    def _leaves(self, bucket: bytes) -> Iterator[bytes]:
        root, _ = BUCKET_HEADER.unpack_from(bucket)
        if not root:
            yield bucket[BUCKET_HEADER.size :]
            return
        stack = [root]
        branches = set()
        while stack:
            page_id = stack.pop()
            kind, node = self._read_node(page_id)
            if kind == LEAF_PAGE:
                yield node
            elif kind == BRANCH_PAGE and page_id not in branches:
                branches.add(page_id)
                offsets = reversed(_element_offsets(node))
                stack += [BRANCH_ELEMENT.unpack_from(node, offset)[2] for offset in offsets]
            else:
                raise damaged(f"page {page_id} is not a node of a tree")

    def _read_node(self, page_id: int) -> tuple[int, bytes]:
        """Return the type of a page, and its bytes with those of its overflow pages."""
        size, pages = self._meta.page_bytes, self._meta.pages
        if not META_PAGES <= page_id < pages:
            raise damaged(f"page {page_id} does not exist")
        node = pread(self._descriptor, size, page_id * size)
        stored_id, kind, _, overflow = PAGE_HEADER.unpack_from(node)
        if stored_id != page_id or page_id + overflow >= pages:
            raise damaged(f"page {page_id} has an invalid header")
        if overflow:
            node += pread(self._descriptor, overflow * size, (page_id + 1) * size)
        return kind, node


def _element_offsets(node: bytes) -> range:
    """Return where the elements of a node begin; those of branches and leaves have equal sizes."""
    _, _, count, _ = PAGE_HEADER.unpack_from(node)
    return range(PAGE_HEADER.size, PAGE_HEADER.size + count * LEAF_ELEMENT.size, LEAF_ELEMENT.size)
