"""The two forms of the store's transaction, which have the same methods.

An LMDB transaction cannot be used while it is committed, and readers see its changes only after
the disk has synced them. ``Direct`` therefore also keeps its changes in memory. During its commit
an ``Overlay`` shows them on top of the previous commit, and collects further changes for the next
LMDB transaction.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import repeat

import lmdb

type Table = lmdb._Database
Rows = dict[bytes, bytes | None]
"""Changed rows of a table by name; None is a deletion."""
Changes = defaultdict[Table, Rows]


class Direct:
    """Reads and writes the LMDB transaction ``base``."""

    def __init__(self, base: lmdb.Transaction[bytes]) -> None:
        self.base = base
        self.changes: Changes = defaultdict(dict)
        self.get = base.get
        self.cursor = base.cursor

    def put(self, name: bytes, value: bytes, db: Table, append: bool = False) -> bool:
        """Write a row; return False if it cannot be appended because of a later row."""
        self.changes[db][name] = value
        return self.base.put(name, value, True, True, append, db)  # Keywords are slower.

    def put_all(
        self, names: Sequence[bytes], values: Sequence[bytes], db: Table, append: bool = False
    ) -> bool:
        """Do ``put`` for several rows."""
        if len(names) == 1:
            return self.put(names[0], values[0], db, append)
        self.changes[db].update(zip(names, values, strict=True))
        _, added = self.cursor(db).putmulti(zip(names, values, strict=True), append=append)
        return added == len(names)

    def delete(self, name: bytes, db: Table) -> bool:
        """Remove a row; return whether it existed."""
        self.changes[db][name] = None
        return self.base.delete(name, b"", db)

    def delete_all(self, names: Sequence[bytes], db: Table) -> int:
        """Remove rows; return how many existed."""
        self.changes[db].update(dict.fromkeys(names))
        return sum(map(self.base.delete, names, repeat(b""), repeat(db)))


class Overlay:
    """Shows ``changes`` on top of the LMDB read transaction ``base``, and writes to memory."""

    def __init__(self, base: lmdb.Transaction[bytes], changes: Changes) -> None:
        self.base = base
        self.changes = changes
        self.written: Changes = defaultdict(dict)
        """The changes that were made through this object."""
        self._names: dict[Table, list[bytes]] = {}

    def get(self, name: bytes, default: None, db: Table) -> bytes | None:
        """Return the value of a row, or None."""
        rows = self.changes[db]
        return rows[name] if name in rows else self.base.get(name, default, db)

    def cursor(self, db: Table) -> Cursor:
        """Return a cursor, which is valid until the next write."""
        return MergingCursor(self, db) if self.changes[db] else self.base.cursor(db)

    def put(self, name: bytes, value: bytes | None, db: Table, append: bool = False) -> bool:
        """Write a row. LMDB checks the order of appended rows when it receives them."""
        rows = self.changes[db]
        if db in self._names and name not in rows:
            insort(self._names[db], name)
        rows[name] = self.written[db][name] = value
        return True

    def put_all(
        self, names: Sequence[bytes], values: Sequence[bytes], db: Table, append: bool = False
    ) -> bool:
        """Do ``put`` for several rows."""
        rows, new = self.changes[db], dict(zip(names, values, strict=True))
        if db in self._names:
            for name in new:
                if name not in rows:
                    insort(self._names[db], name)
        rows.update(new)
        self.written[db].update(new)
        return True

    def delete(self, name: bytes, db: Table) -> bool:
        """Remove a row; return whether it existed."""
        return self.get(name, None, db) is not None and self.put(name, None, db)

    def delete_all(self, names: Sequence[bytes], db: Table) -> int:
        """Remove rows; return how many existed."""
        return sum(map(self.delete, names, repeat(db)))

    def changed_names(self, db: Table) -> list[bytes]:
        """Return the names of the changed rows of a table in order."""
        if db not in self._names:
            self._names[db] = sorted(self.changes[db])
        return self._names[db]

    def next_changed(self, name: bytes, db: Table) -> bytes | None:
        """Return the first changed name after ``name``."""
        names = self.changed_names(db)
        at = bisect_right(names, name)
        return names[at] if at < len(names) else None

    def count(self, db: Table) -> int:
        """Return the number of rows that a table has according to LMDB's statistics."""
        exists = self.base.cursor(db).set_key
        added = sum((value is not None) - exists(name) for name, value in self.changes[db].items())
        return self.base.stat(db)["entries"] + added


class MergingCursor:
    """The part of an LMDB cursor that reads forwards, for a table of an overlay."""

    def __init__(self, overlay: Overlay, db: Table) -> None:
        self._overlay = overlay
        self._db = db
        self._rows = overlay.changes[db]
        self._base = overlay.base.cursor(db)
        self._start = b"\0"

    def __enter__(self) -> MergingCursor:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._base.close()

    def get(self, name: bytes) -> bytes | None:
        """Return the value of a row, or None."""
        return self._rows[name] if name in self._rows else self._base.get(name)

    def set_range(self, start: bytes) -> bool:
        """Move to the first row from ``start`` on; return whether there is one."""
        self._start = start
        for self._start, _ in self:  # noqa: B020 - later scans need not skip deleted rows again
            return True
        return False

    def key(self) -> bytes:
        """Return the name of the row that ``set_range`` found."""
        return self._start

    def __iter__(self) -> Iterator[tuple[bytes, bytes]]:
        rows, names = self._rows, self._overlay.changed_names(self._db)
        at, end = bisect_left(names, self._start), len(names)
        if self._base.set_range(self._start):
            for row in self._base:
                replaced = False
                while at < end and (name := names[at]) <= row[0]:
                    if (value := rows[name]) is not None:
                        yield name, value
                    replaced = name == row[0]
                    at += 1
                if not replaced:
                    yield row
        for name in map(names.__getitem__, range(at, end)):
            if (value := rows[name]) is not None:
                yield name, value


type Transaction = Direct | Overlay
type Cursor = lmdb.Cursor[bytes] | MergingCursor
