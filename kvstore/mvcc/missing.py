"""Distinguishes a missing name from a damaged LMDB page.

The checksum of a value proves what a lookup finds. But a bit that flipped in a page's own data (a
branch's separator, a leaf's offsets, a name) can make a lookup end at the wrong place, so that an
existing name seems to be missing. The neighbours of that place then do not enclose the name, or do
not match their checksums. Every function here raises ``Damaged`` in such a case.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from kvstore.mvcc.records import REVISION, Damaged, verify_checksum
from kvstore.mvcc.transactions import Overlay, Table, Transaction

FIRST_REVISION: Final = 1
"""The revision of an empty store, as in etcd: no record has it."""

OUT_OF_ORDER: Final = "the adjacent rows are out of order"


def verify_missing(
    txn: Transaction,
    table: Table,
    label: str,
    name: bytes,
    checksum_name: Callable[[bytes], bytes | None] | None = None,
) -> bytes | None:
    """Check the neighbours of a name that was not found in a table.

    Return a later name before which no row follows, or None at the end of the table.
    ``checksum_name`` returns the name that a row's checksum covers, or None if it is unknown.
    By default it is the row's own name.
    """
    changed = None
    if type(txn) is Overlay:
        if name in txn.changes[table]:
            return name + b"\0"
        changed = txn.next_changed(name, table)
    verify = verify_checksum if checksum_name is None else partial(_verify, checksum_name)
    cursor = txn.base.cursor(table)
    following = None
    if cursor.set_range(name):
        following, value = cursor.item()
        if following <= name:
            raise Damaged(label, name, OUT_OF_ORDER)
        verify(label, following, value)
        found = cursor.prev()
    else:
        found = cursor.last()
    if found:
        before, value = cursor.item()
        if before >= name:
            raise Damaged(label, name, OUT_OF_ORDER)
        verify(label, before, value)
    return following if changed is None else min(changed, following or changed)


def _verify(
    checksum_name: Callable[[bytes], bytes | None], label: str, name: bytes, value: bytes
) -> None:
    covered = checksum_name(name)
    if covered is not None:
        verify_checksum(label, covered, value)


def verify_scan_start(txn: Transaction, table: Table, label: str, first: bytes) -> None:
    """Check that a scan from ``first`` omits no row at its start."""
    cursor = txn.base.cursor(table)
    found = cursor.prev() if cursor.set_range(first) else cursor.last()
    if found and cursor.key() >= first:
        raise Damaged(label, first, OUT_OF_ORDER)


def check_next_revision(
    expected: tuple[int, int], found: tuple[int, int], compact_revision: int
) -> None:
    """Check that no record is missing between two that a scan returned.

    Above the compact revision, main revisions have no gaps, and sub revisions count from 0.

    Args:
        expected: (main, sub + 1) of the previous record; (revision, 1) to start after a revision.
        found: (main, sub) of the next record.
    """
    main, _ = found
    compact_revision = max(compact_revision, FIRST_REVISION)
    if main <= compact_revision or found == expected or found == (expected[0] + 1, 0):
        return
    if expected[0] <= compact_revision and found == (compact_revision + 1, 0):
        return
    raise Damaged("revision", REVISION.pack(*found), "the record before it is missing")


def check_last_revision(last: int, revision: int, compact_revision: int) -> None:
    """Check that a scan whose last record has main revision ``last`` reached ``revision``."""
    if last < revision and revision > max(compact_revision, FIRST_REVISION):
        raise Damaged("revision", REVISION.pack(revision, 0), "missing at the end")
