"""Issues the cursor of a row, and decides where a cursor continues.

A cursor whose row is still at its position continues there. Otherwise the row was changed or
removed, or a release has changed what the values mean. The cursor then continues only if no
migration has run since, and if its values are of the kinds that the rows have.
"""

from __future__ import annotations

import contextlib
import zlib
from typing import Final

from consensus.codec.current import CURRENT, active_release
from consensus.codec.table import checks, cursors, keys, parts, rowtree
from consensus.codec.table.cursors import NOT_A_CURSOR, Cursor, Issuer
from consensus.codec.table.parts import NONE, PART_SIZE, Entry, Fields
from consensus.codec.table.ranks import Rank
from consensus.codec.table.rowtree import Order
from consensus.codec.table.selection import Found
from consensus.codec.table.source import Source, position_of, reader_of
from consensus.runtime.behaviours import ISSUED_CURSORS

OUTDATED: Final = (
    "the row of this cursor has changed, and the cursor no longer fits the other rows. "
    "Pass None for the first page"
)


def cursor_of(table: Source, position: Entry, ordered: Fields) -> str:
    """Return the cursor of a position, in a form that all members read."""
    issuer = _issuer_of(table) if ISSUED_CURSORS.applies_in(active_release()) else None
    return cursors.issue(position, ordered, issuer)


def position_for(table: Source, found: Found, cursor: Cursor) -> Entry:
    """Return the position after which a cursor continues, or raise ``ValueError``."""
    issued, present = cursor.issuer or Issuer(0, 0), _issuer_of(table)
    if issued.table and present.table and issued.table != present.table:
        raise ValueError(NOT_A_CURSOR)
    ordered, position = found.selection.ordered, cursor.position
    if cursor.digest:
        if whole := _whole_position(table, found, cursor):
            return whole
    elif found.has(position) or _is_at(table, parts.last_order(position), ordered, position):
        return position
    has_migrated = issued.version and present.version and issued.version != present.version
    if has_migrated or not _fits_rows(table, ordered, position):
        raise ValueError(OUTDATED)
    missing = len(ordered) + 1 - len(position) // PART_SIZE
    return position + NONE * missing


def _issuer_of(table: Source) -> Issuer:
    if (running := CURRENT.get()) is None:
        return Issuer(0, 0)
    return Issuer(zlib.crc32(running.name_of(table).encode()), running.version())


def _is_at(table: Source, order: Order, ordered: Fields, position: Entry) -> bool:
    exists = rowtree.find(table._rows.tree, order) is not None
    return exists and position_of(table, order, ordered) == position


def _whole_position(table: Source, found: Found, cursor: Cursor) -> Entry | None:
    """Return the position of a shortened cursor; None if no row begins like it."""
    selection = found.selection
    ascending = (False,) * len(selection.descending)
    selection = selection._replace(descending=ascending, first=cursor.position, end=keys.HIGHEST)
    is_ambiguous = False
    for order, _ in found._replace(selection=selection).rows():
        position = position_of(table, order, selection.ordered)
        if cursors.shortened(position) != cursor.position:
            break
        if cursors.digest_of(position) == cursor.digest:
            return position
        is_ambiguous = True
    if is_ambiguous:
        raise ValueError(OUTDATED)
    return None


def _fits_rows(table: Source, ordered: Fields, position: Entry) -> bool:
    """Return whether the rows have the kinds and the enumerations of a position."""
    found, reader = parts.split(position), reader_of(table)
    with contextlib.suppress(TypeError, ValueError, LookupError, RuntimeError):  # a forged order
        for part in found:
            names = keys.classes_in(parts.last_order(part))
            if names and reader and not reader.machine_classes.names.issuperset(names):
                return False
        for path, part in zip(ordered, found, strict=False):
            has_kind = parts.rank_of(part) not in (Rank.NONE, Rank.UNORDERED)
            if has_kind and not checks.fits_rows(table, path, parts.kind_of(part)):
                return False
        if len(found) > len(ordered):
            keys.check_limit(table._rows.tree, parts.last_order(position))
        return True
    return False
