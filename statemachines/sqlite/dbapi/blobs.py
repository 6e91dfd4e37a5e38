"""Access to a part of a BLOB. Each read and each write is one statement."""

from __future__ import annotations

import operator
import os
import sqlite3
from collections.abc import Callable
from typing import Any, Final, Self

from statemachines.sqlite.syntax import quoted

_CHANGED: Final = "the blob's row was deleted, or its value has another size or type now"


class Blob:
    """The result of ``Connection.blobopen``, like ``sqlite3.Blob``. Its size cannot change."""

    __iter__ = None

    def __init__(
        self,
        run: Callable[[str, list[Any]], list[Any]],
        table: str,
        column: str,
        rowid: int,
        *,
        readonly: bool,
    ) -> None:
        self._run, self._table, self._is_readonly = run, table, readonly
        self._name = quoted(column)
        self._column = f"{table}.{self._name}"  # alone, an unknown name would be a string
        self._offset, self._is_closed = 0, False
        row = f"_rowid_ = {operator.index(rowid)}"
        found = run(
            f"SELECT typeof({self._column}), length({self._column}) FROM {table} WHERE {row}", []
        )
        if not found:
            raise sqlite3.OperationalError(f"no such rowid: {rowid}")
        kind, size = found[0]
        if kind != "blob":
            raise sqlite3.OperationalError(f"cannot open value of type {kind}")
        self._size: int = size
        self._row = f"{row} AND typeof({self._column}) = 'blob' AND length({self._column}) = {size}"

    def read(self, length: int = -1) -> bytes:
        """Return up to ``length`` bytes from the offset, by default all, and advance the offset."""
        left = len(self) - self._offset
        data = self._read(self._offset, left if length < 0 else min(length, left))
        self._offset += len(data)
        return data

    def write(self, data: Any) -> None:
        """Replace bytes at the offset, and advance the offset."""
        left, data = len(self) - self._offset, bytes(memoryview(data))
        if len(data) > left:
            raise ValueError("data longer than blob length")
        self._write(self._offset, data)
        self._offset += len(data)

    def seek(self, offset: int, origin: int = os.SEEK_SET) -> None:
        """Set the offset, relative to the start, the current offset or the end."""
        starts = {os.SEEK_SET: 0, os.SEEK_CUR: self._offset, os.SEEK_END: len(self)}
        if origin not in starts:
            raise ValueError("'origin' should be os.SEEK_SET, os.SEEK_CUR, or os.SEEK_END")
        if not 0 <= (offset := starts[origin] + operator.index(offset)) <= self._size:
            raise ValueError("offset out of blob range")
        self._offset = offset

    def tell(self) -> int:
        """Return the offset."""
        self._check_open()
        return self._offset

    def close(self) -> None:
        """Close the BLOB. Any further call raises an exception."""
        self._is_closed = True

    def __len__(self) -> int:
        self._check_open()
        return self._size

    def __getitem__(self, key: int | slice) -> Any:
        places = range(len(self))[key]
        if isinstance(places, int):
            return self._read(places, 1)[0]
        return self._span(places)[:: places.step]

    def __setitem__(self, key: int | slice, value: Any) -> None:
        places = range(len(self))[key]
        if isinstance(places, int):
            self._write(places, bytes([value]))
            return
        data = bytes(memoryview(value))
        if len(data) != len(places):
            raise IndexError("Blob slice assignment is wrong size")
        if places.step == 1:
            self._write(places.start, data)
        else:  # writing the whole span could undo another connection's write in the gaps
            for place, byte in zip(places, data, strict=True):
                self._write(place, bytes([byte]))

    def __enter__(self) -> Self:
        self._check_open()
        return self

    def __exit__(self, *_: object) -> None:
        self._check_open()
        self.close()

    def _check_open(self) -> None:
        if self._is_closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed blob.")

    def _span(self, places: range) -> bytes:
        """Return the bytes from the lowest to the highest place."""
        if not places:
            return b""
        first, last = sorted((places[0], places[-1]))
        return self._read(first, last - first + 1)

    def _read(self, offset: int, length: int) -> bytes:
        sql = f"SELECT substr({self._column}, ?, ?) FROM {self._table} WHERE {self._row}"
        if not (rows := self._run(sql, [offset + 1, length])):
            raise sqlite3.OperationalError(_CHANGED)
        return rows[0][0] or b""

    def _write(self, offset: int, data: bytes) -> None:
        if self._is_readonly:
            raise sqlite3.OperationalError("attempt to write a readonly database")
        value = f"CAST(substr({self._name}, 1, ?) || ? || substr({self._name}, ?) AS BLOB)"
        sql = f"UPDATE {self._table} SET {self._name} = {value} WHERE {self._row} RETURNING 1"
        if data and not self._run(sql, [offset, data, offset + len(data) + 1]):
            raise sqlite3.OperationalError(_CHANGED)
