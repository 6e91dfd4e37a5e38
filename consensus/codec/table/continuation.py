"""Creates pagination cursors, and decides where the next page begins when one comes back.

A cursor encodes a *position*: the values by which a view sorts a row, which are its ``order_by``
fields and then its key. Each value is stored as a *part*, a pair of the *rank* of its type and the
value, so that different types can be compared. An *order* is the same for a key on its own. A
cursor also names its *issuer*: the table and the state machine version that created it.

If the cursor's row is still at its position, the next page begins after it. Otherwise the row was
changed or deleted, or a release has changed what the values mean, for example from seconds to
dates. In the last case, continuing would silently skip or repeat rows. So the cursor is then
accepted only if no migration has run since, and its values are of the same *kinds* (numbers,
strings, one enum, and so on) as those in the rows.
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
    """Return the cursor for a position, in a format that every member of the group can read."""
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
    # Pad a shortened cursor to a full position. No row begins like it, so any value will do.
    missing = len(ordered) + 1 - len(position) // PART_SIZE
    return position + NONE * missing


def _issuer_of(table: Source) -> Issuer:
    """Return the table and version to record in a cursor; zeros outside commands and queries."""
    if (running := CURRENT.get()) is None:
        return Issuer(0, 0)
    return Issuer(zlib.crc32(running.name_of(table).encode()), running.version())


def _is_at(table: Source, order: Order, ordered: Fields, position: Entry) -> bool:
    """Return whether the row whose key has ``order`` exists, and still sorts at ``position``.

    ``ordered`` has the view's ``order_by`` fields.
    """
    exists = rowtree.find(table._rows.tree, order) is not None
    return exists and position_of(table, order, ordered) == position


def _whole_position(table: Source, found: Found, cursor: Cursor) -> Entry | None:
    """Find the row of a cursor that was shortened to fit into a URL, and return its full position.

    Such a cursor has only the beginning of the position, and a hash of the full position. The
    search is among the view's rows, ``found``. The result is None if no row's position begins that
    way.

    Raises:
        ValueError: some positions begin that way, but none has the hash. It is then unknown which
            of those rows the caller has already seen.
    """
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
    """Return whether the values in a cursor's position can still be compared with the rows.

    For example, the result is False if the cursor has a number for ``due``, one of the ``order_by``
    fields in ``ordered``, but the rows now have dates. The key is checked likewise. It is False too
    if the cursor has a member of an enum that no longer exists.
    """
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
