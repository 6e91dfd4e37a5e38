"""Reads the end of etcd's write-ahead log.

etcd acknowledges a write when it is in the log, and commits its database later. After a crash, the
last acknowledged writes are therefore in the log only.

A segment is named ``SEQUENCE-FIRST_INDEX.wal``. Each record in it is a length (8 bytes, the last of
which gives the padding) and a protobuf message: type, CRC32C of all data up to here, data.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from google.protobuf.message import DecodeError

from consensus.errors import StorageError
from consensus.runtime.checksums import extend_crc32c
from kvstore.etcdsnapshot.schema import decode_fields

_SEGMENT_NAME: Final = re.compile(r"[0-9a-f]{16}-([0-9a-f]{16})\.wal")
_VARINT: Final = rb"[\x80-\xff]{0,9}[\x00-\x7f]"
_RECORD_HEADER: Final = re.compile(rb"\x08%b\x10%b\x1a(%b)" % (_VARINT, _VARINT, _VARINT))
"""The type, the checksum, and the length of the data."""
_LENGTH_BYTES: Final = 8
_SECTOR_BYTES: Final = 512

_RECORD_TYPE, _RECORD_CRC, _RECORD_DATA = 1, 2, 3
_ENTRY_TYPE, _ENTRY_INDEX, _ENTRY_DATA = 1, 3, 4
_STATE_COMMIT: Final = 3
_ENTRY_RECORD, _STATE_RECORD, _CRC_RECORD = 2, 3, 4


def read_entries(directory: Path, applied: int) -> list[bytes]:
    """Return the requests in the entries after index ``applied``.

    This includes entries after the stored commit index: etcd does not sync that index, so they may
    have been acknowledged.
    """
    segments = [
        (path, int(match[1], 16))
        for path in sorted(directory.glob("*.wal"))
        if (match := _SEGMENT_NAME.fullmatch(path.name))
    ]
    if not segments:
        raise _unusable(f"{directory} has no log files (link etcd's --wal-dir there)")
    start = max((at for at, (_, first) in enumerate(segments) if first <= applied), default=0)
    requests: list[bytes] = []
    commit = 0
    for path, _ in segments[start:]:
        for kind, data in _records(path, is_last=path == segments[-1][0]):
            if kind == _STATE_RECORD:
                commit = decode_fields(data).get(_STATE_COMMIT, 0)
            elif kind == _ENTRY_RECORD:
                entry = decode_fields(data)
                position = entry.get(_ENTRY_INDEX, 0) - applied - 1
                if position > len(requests):
                    raise _unusable(f"entry {applied + len(requests) + 1} is missing")
                del requests[max(position, 0) :]  # a new leader has replaced them
                if position >= 0:  # entries with a type change the membership
                    requests.append(b"" if entry.get(_ENTRY_TYPE) else entry.get(_ENTRY_DATA, b""))
    if commit > applied + len(requests):
        raise _unusable(f"entry {applied + len(requests) + 1} is missing")
    return [request for request in requests if request]


def _records(path: Path, *, is_last: bool) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the data of each record in a segment."""
    content = path.read_bytes()
    offset = crc = 0
    while frame := int.from_bytes(content[offset : offset + _LENGTH_BYTES], "little"):
        start = offset + _LENGTH_BYTES
        end = start + frame % 2**56
        try:
            record = decode_fields(content[start:end])
        except DecodeError:
            record = {}
        kind, data = record.get(_RECORD_TYPE), record.get(_RECORD_DATA, b"")
        if kind == _CRC_RECORD and not offset:
            crc = record.get(_RECORD_CRC, 0)
        elif isinstance(data, bytes):
            crc = extend_crc32c(crc, data)
        if not kind or not isinstance(crc, int) or crc != record.get(_RECORD_CRC, 0):
            if is_last and _is_torn(content, start, end):
                return
            raise _unusable(f"{path} is damaged at byte {offset}")
        yield kind, data
        offset = end + (frame >> 56 & 7)


def _is_torn(content: bytes, start: int, end: int) -> bool:
    """Whether the end or a sector of a record was never written, as etcd detects torn writes."""
    if end > len(content):
        return not _is_whole_record(content, start)
    return any(
        not any(content[max(sector, start) : min(sector + _SECTOR_BYTES, end)])
        for sector in range(start - start % _SECTOR_BYTES, end, _SECTOR_BYTES)
    )


def _is_whole_record(content: bytes, start: int) -> bool:
    """Whether a record ends within the file by its own fields, so that its length is damaged."""
    header = _RECORD_HEADER.match(content, start)
    if header is None:
        return False
    data_bytes = sum((byte & 0x7F) << 7 * at for at, byte in enumerate(header[1]))
    return header.end() + data_bytes <= len(content)


def _unusable(problem: str) -> StorageError:
    return StorageError(
        f"etcd's log cannot be read: {problem}. Use another member's directory, or restore the "
        "file member/snap/db with --skip-hash-check, which may lack the last writes"
    )
