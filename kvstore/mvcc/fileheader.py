"""Checks the header of an LMDB file before LMDB maps it.

An LMDB file begins with two meta pages. They contain the data format, which depends on the release
of LMDB (0.9 writes format 1, 1.0 writes format 3, and neither reads the other's), and the page
size, which is that of the machine that created the file (at most 32 KiB with LMDB 0.9).

Meta pages have no checksums. With impossible sizes LMDB would request more address space than there
is, or a file of exabytes, so such a file is reported as damaged. An intact file that this machine
cannot read is reported as such.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import lmdb

from consensus.errors import DataDamaged, StorageError
from consensus.runtime.system.file_errors import with_remedy
from consensus.runtime.system.shortage import when_available

LMDB_MAGIC: Final = 0xBEEFC0DE
_MAGIC_BYTES: Final = LMDB_MAGIC.to_bytes(4, "little")
_META_FLAG: Final = 0x08
_PAGE_BYTES_MIN: Final = 256
_PAGE_BYTES_MAX: Final = {1: 32768, 3: 65536}
"""Largest page size by data format."""

_PAGE_HEADER_BYTES: Final = {1: 16, 3: 24}
"""Length of a page's header by data format; the flags are 6 bytes before its end."""

_UNRELEASED_FORMAT: Final = 2
"""Format of development versions of LMDB, with the page header of format 3."""

_RELEASES: Final[Mapping[int, str]] = {1: "LMDB 0.9", 3: "LMDB 1.0"}
"""The release of LMDB that reads and writes a data format."""

_META: Final = struct.Struct("=IIQQI92xQQ")
"""Magic, format, address, map size, page size, (two trees), last page, transaction ID."""

_READ_BYTES: Final = max(_PAGE_HEADER_BYTES.values()) + _META.size


class FileHeader(NamedTuple):
    """Data format (1 or 3) and page size of an LMDB file."""

    data_format: int
    page_bytes: int


def read_header(path: Path, map_bytes_max: int) -> FileHeader | None:
    """Check and return the header of an LMDB file; None if the file is missing or empty.

    Raises:
        DataDamaged: the file is no LMDB file, or its meta pages are damaged.
        StorageError: the file may be intact, but cannot be read on this machine.
    """
    try:
        with when_available(path, lambda: path.open("rb")) as file:
            first_page = file.read(_READ_BYTES)
            if not first_page:
                return None
            first = _parse(path, first_page, map_bytes_max)
            file.seek(first.page_bytes)
            second = _parse(path, file.read(_READ_BYTES), map_bytes_max)
    except FileNotFoundError:
        return None
    except OSError as error:
        message = f"{path} cannot be read: {error.strerror}"
        raise StorageError(with_remedy(message, error.errno)) from error
    if first != second:
        raise _damaged(path)
    if first.data_format not in readable_formats():
        raise StorageError(_explain_format(path, first.data_format))
    return first


def is_lmdb_file(beginning: bytes) -> bool:
    """Whether these first bytes of a file are those of an LMDB file."""
    return any(
        beginning[at : at + len(_MAGIC_BYTES)] in (_MAGIC_BYTES, _MAGIC_BYTES[::-1])
        for at in _PAGE_HEADER_BYTES.values()
    )


def readable_formats() -> frozenset[int]:
    """Return the data formats that the installed ``lmdb`` package reads."""
    version: Any = lmdb.version
    formats = set()
    for major, data_format in ((0, 1), (1, 3)):
        try:
            version(lib_version=major)
        except TypeError:  # lmdb before 3.0 contains one release of LMDB
            return frozenset({1 if version()[0] == 0 else 3})
        except lmdb.Error:
            continue
        formats.add(data_format)
    return frozenset(formats)


def _parse(path: Path, page: bytes, map_bytes_max: int) -> FileHeader:
    for header_bytes in _PAGE_HEADER_BYTES.values():
        magic = page[header_bytes : header_bytes + len(_MAGIC_BYTES)]
        if magic in (_MAGIC_BYTES, _MAGIC_BYTES[::-1]):
            break
    else:
        raise _damaged(path)
    if len(page) < header_bytes + _META.size:
        raise _damaged(path)
    magic, data_format, _, map_bytes, page_bytes, last_page, _ = _META.unpack_from(
        page, header_bytes
    )
    if magic != LMDB_MAGIC:
        raise StorageError(
            f"{path} was written on a machine with the other byte order. Save a snapshot there "
            "(`kvctl snapshot save`) and restore it here"
        )
    (flags,) = struct.unpack_from("=H", page, header_bytes - 6)
    layout = 3 if data_format == _UNRELEASED_FORMAT else data_format
    if (
        _PAGE_HEADER_BYTES.get(layout) != header_bytes
        or not flags & _META_FLAG
        or not _PAGE_BYTES_MIN <= page_bytes <= _PAGE_BYTES_MAX[layout]
        or page_bytes & (page_bytes - 1)
        or map_bytes > map_bytes_max
        or last_page >= map_bytes_max // page_bytes
    ):
        raise _damaged(path)
    return FileHeader(data_format, page_bytes)


def _damaged(path: Path) -> DataDamaged:
    return DataDamaged(f"{path} is not a kvstore database, or its beginning is damaged")


def _explain_format(path: Path, data_format: int) -> str:
    readable = " and ".join(_RELEASES[each] for each in sorted(readable_formats()))
    if data_format not in _RELEASES:
        return (
            f"{path} has LMDB's data format {data_format}, of a development version that no "
            f"release reads; the installed lmdb package reads files of {readable}. Save a snapshot "
            "with the kvstore that wrote it (`kvctl snapshot save`) and restore it here"
        )
    return (
        f"{path} was written with {_RELEASES[data_format]}, and the installed lmdb package reads "
        f"files of {readable} only. The file is not damaged: install lmdb 3.0 or later from PyPI, "
        "which reads both, and start again"
    )
