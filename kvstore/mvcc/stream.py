"""The stream format of snapshots.

A stream has a magic and a format number; rows (table number, length of name, length of value, name,
value) in the order of ``TABLES`` and names; an end row; and the SHA-256 of all of it. Rows may span
chunks. Equal rows produce equal bytes.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable, Iterator
from itertools import chain, groupby
from operator import itemgetter
from typing import Final

from consensus.errors import StorageError
from consensus.statemachine import SNAPSHOT_CHUNK_BYTES_MAX
from kvstore.mvcc.backend import TABLES
from kvstore.mvcc.records import Damaged, add_checksum, verify_checksum
from kvstore.mvcc.state import STATE_KEY, StoreState

MAGIC: Final = b"RAFTYARD-KVSTORE-SNAPSHOT-"
STREAM_FORMAT: Final = b"0001"
HEADER: Final = MAGIC + STREAM_FORMAT
LONG_TABLE: Final = b"long"
META: Final = TABLES.index(b"meta")
REVISIONS: Final = TABLES.index(b"revisions")
REVISION_MAX: Final = 2**63 - 1

_ROW: Final = struct.Struct(">BIQ")
_STEP_BYTES: Final = 64 * 1024
_PIECE_ROWS: Final = 1400
_END: Final = 255
_DIGEST_BYTES: Final = 32

Row = tuple[int, bytes, bytes]
"""Index of the table in ``TABLES``, name, stored value."""


def encode_stream(rows: Iterable[Row]) -> Iterator[bytes]:
    """Yield the stream in pieces of at most ``SNAPSHOT_CHUNK_BYTES_MAX`` bytes."""
    digest = hashlib.sha256()
    buffer = bytearray(HEADER)
    for count, (number, name, value) in enumerate(chain(rows, ((_END, b"", b""),)), 1):
        buffer += _ROW.pack(number, len(name), len(value)) + name + value
        flush = number == _END or not count % _PIECE_ROWS
        while len(buffer) >= SNAPSHOT_CHUNK_BYTES_MAX or (flush and buffer):
            piece = bytes(buffer[:SNAPSHOT_CHUNK_BYTES_MAX])
            del buffer[:SNAPSHOT_CHUNK_BYTES_MAX]
            digest.update(piece)
            yield piece
    yield digest.digest()


class _Reader:
    """Reads exact lengths from the chunks of a stream, and hashes them."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks = iter(chunks)
        self._buffer = bytearray()
        self._digest = hashlib.sha256()

    def fill(self, length: int) -> Iterator[None]:
        """Buffer chunks until ``take(length)`` is possible; yield after each chunk."""
        while len(self._buffer) < length:
            chunk = next(self._chunks, None)
            if chunk is None:
                raise invalid_snapshot("it ends early")
            self._buffer += chunk
            yield

    def take(self, length: int) -> bytes:
        taken = bytes(self._buffer[:length])
        del self._buffer[:length]
        self._digest.update(taken)
        return taken

    def take_rows(self) -> list[Row]:
        """Take the complete rows of known tables at the start of the buffer, up to a limit."""
        data = bytes(self._buffer[:_STEP_BYTES])
        rows, start = [], 0
        while (name := start + _ROW.size) <= len(data):
            number, name_length, value_length = _ROW.unpack_from(data, start)
            value = name + name_length
            if value + value_length > len(data) or number >= len(TABLES):
                break
            start = value + value_length
            rows.append((number, data[name:value], data[value:start]))
        self.take(start)
        return rows

    def check_end(self) -> Iterator[None]:
        """Check the digest, and that nothing follows it."""
        yield from self.fill(_DIGEST_BYTES)
        expected = self._digest.digest()
        if self.take(_DIGEST_BYTES) != expected:
            raise invalid_snapshot("its SHA-256 does not match")
        if self._buffer or any(self._chunks):
            raise invalid_snapshot("bytes follow its end")


def decode_stream(chunks: Iterable[bytes]) -> Iterator[Row | None]:
    """Yield the rows of a stream, and None where the caller may pause.

    An error may follow the last row.
    """
    reader = _Reader(chunks)
    yield from reader.fill(len(HEADER))
    header = reader.take(len(HEADER))
    if not header.startswith(MAGIC):
        raise invalid_snapshot("it is not a kvstore snapshot")
    if header != HEADER:
        raise invalid_snapshot(
            f"its format is {header[len(MAGIC) :]!r}, this kvstore reads {STREAM_FORMAT!r}"
        )
    while True:
        yield from reader.take_rows()
        yield None
        yield from reader.fill(_ROW.size)
        number, name_length, value_length = _ROW.unpack(reader.take(_ROW.size))
        if number == _END:
            yield from reader.check_end()
            return
        if number >= len(TABLES):
            raise invalid_snapshot(f"it has rows of an unknown table {number}")
        yield from reader.fill(name_length + value_length)
        yield number, reader.take(name_length), reader.take(value_length)


def checked_rows(rows: Iterable[Row | None]) -> Iterator[Row]:
    """Yield rows after checking their order and checksums."""
    last = (0, b"")
    for row in rows:
        if row is None:
            continue
        number, name, value = row
        table = TABLES[number]
        if (number, name) <= last:
            raise invalid_snapshot("its rows are not in order")
        if table != LONG_TABLE:  # its checksums cover whole keys
            try:
                verify_checksum(table.decode(), name, value)
            except Damaged as damage:
                raise invalid_snapshot(
                    f"{damage.table} record {name[:64].hex()} is damaged"
                ) from None
        last = (number, name)
        yield row


def with_bumped_revision(rows: Iterable[Row], amount: int) -> Iterator[Row]:
    """Increase the newest revision, and mark all revisions before it as compacted.

    A client that continues a watch from an older revision then gets an error and misses no events.
    """
    for number, group in groupby(rows, key=itemgetter(0)):
        if number != META:
            yield from group
            continue
        values = {name: value for _, name, value in group}
        state = stored_state(values.get(STATE_KEY))
        if state.revision + amount > REVISION_MAX:
            raise StorageError(
                f"the newest revision is {state.revision}, and {amount} more exceed {REVISION_MAX}"
            )
        state.revision += amount
        state.compact(state.revision)
        values[STATE_KEY] = add_checksum(STATE_KEY, state.encode())
        for name in sorted(values):
            yield META, name, values[name]


def stored_state(stored: bytes | None) -> StoreState:
    """Return the state from its row in the ``meta`` table; None is that of an empty store."""
    return StoreState.decode(None if stored is None else verify_checksum("meta", STATE_KEY, stored))


def invalid_snapshot(problem: str) -> StorageError:
    """Return the error for a stream that cannot be restored."""
    return StorageError(
        f"the snapshot cannot be restored: {problem}. The state is unchanged; use another snapshot"
    )
