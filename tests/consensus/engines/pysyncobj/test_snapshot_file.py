"""The snapshot file, and detection of damage."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus import Position, StorageError
from consensus.engines.pysyncobj.snapshot_file import (
    DumpHeader,
    DumpWriter,
    SnapshotReader,
    StreamChecksum,
)


def entry(index: int, term: int = 1) -> tuple[bytes, int, int]:
    return b"command %d" % index, index, term


def write_snapshot(path: Path) -> DumpHeader:
    header = DumpHeader(Position(40, 3, 1234, 0), entry(9), entry(10, 3), ("ann", "bob"))
    writer = DumpWriter(path, header)
    for number in range(20):
        writer.write(b"%d" % number * 1000)
    writer.finish(path)
    return header


def test_a_snapshot_is_read_as_it_was_written(tmp_path: Path) -> None:
    header = write_snapshot(tmp_path / "snapshot")
    reader = SnapshotReader(tmp_path / "snapshot")
    for _ in reader.verify_steps():
        pass
    assert reader.header == header
    assert list(reader.chunks()) == [b"%d" % number * 1000 for number in range(20)]
    reader.close()


@pytest.mark.parametrize("offset", [0, 7, 20, 110, 5000, -5, -1])
def test_a_damaged_snapshot_is_named(tmp_path: Path, offset: int) -> None:
    path = tmp_path / "snapshot"
    write_snapshot(path)
    data = bytearray(path.read_bytes())
    data[offset] ^= 1
    path.write_bytes(data)
    with pytest.raises(StorageError, match=str(path)):
        reader = SnapshotReader(path)
        try:
            for _ in reader.verify_steps():
                pass
        finally:
            reader.close()


@given(st.lists(st.integers(1, 4000), min_size=1, max_size=20))
def test_the_checksum_of_pieces(tmp_path_factory: Any, sizes: list[int]) -> None:
    path = tmp_path_factory.mktemp("snapshot") / "snapshot"
    write_snapshot(path)
    data = path.read_bytes()
    checksum, rest = StreamChecksum(), data
    for size in sizes:
        checksum.update(rest[:size])
        rest = rest[size:]
    assert checksum.matches() == (not rest)
    checksum.update(rest)
    assert checksum.matches()
