"""States of etcd's log that a real server rarely leaves behind."""

from __future__ import annotations

from pathlib import Path

import google_crc32c
import pytest

from consensus.errors import StorageError
from kvstore.etcdsnapshot.wal import read_entries


def varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value % 128 + 128]) + varint(value >> 7)


def write_segment(directory: Path, *entries: tuple[int, bytes]) -> Path:
    content, crc = b"", 0
    for index, request in entries:
        data = b"\x18%b\x22%b%b" % (varint(index), varint(len(request)), request)
        crc = google_crc32c.extend(crc, data)
        record = b"\x08\x02\x10%b\x1a%b%b" % (varint(crc), varint(len(data)), data)
        content += len(record).to_bytes(8, "little") + record
    path = directory / f"{len(list(directory.iterdir())):016x}-{entries[0][0]:016x}.wal"
    path.write_bytes(content)
    return path


def test_entries_that_a_new_leader_has_replaced_are_omitted(tmp_path: Path) -> None:
    write_segment(tmp_path, (1, b"a"), (2, b"old"), (3, b"old"))
    write_segment(tmp_path, (4, b"old"), (2, b"b"), (3, b"c"))
    assert read_entries(tmp_path, 1) == [b"b", b"c"]
    assert read_entries(tmp_path, 3) == []


def test_missing_entries_are_an_error(tmp_path: Path) -> None:
    write_segment(tmp_path, (5, b"a"))
    with pytest.raises(StorageError, match="entry 4 is missing"):
        read_entries(tmp_path, 3)


def test_only_the_last_segment_may_end_with_a_torn_write(tmp_path: Path) -> None:
    path = write_segment(tmp_path, (1, b"a"), (2, b"b" * 2000))
    path.write_bytes(path.read_bytes()[:1024] + bytes(4096))
    assert read_entries(tmp_path, 0) == [b"a"]
    write_segment(tmp_path, (3, b"c"))
    with pytest.raises(StorageError, match="is damaged"):
        read_entries(tmp_path, 0)


def test_a_record_may_end_beyond_the_file_unless_its_length_is_damaged(tmp_path: Path) -> None:
    path = write_segment(tmp_path, (1, b"a"), (2, b"b" * 200))
    content = path.read_bytes()
    for size in range(8 + content[0], len(content)):
        path.write_bytes(content[:size])
        assert read_entries(tmp_path, 0) == [b"a"]
    path.write_bytes(content[:2] + b"\1" + content[3:])
    with pytest.raises(StorageError, match="is damaged at byte 0"):
        read_entries(tmp_path, 0)
