"""Reads the journal and the dump that PySyncObj writes."""

from __future__ import annotations

import enum
import gzip
import io
import pickle
import struct
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

_MAGIC: Final = b"PYSYNCOBJ"
_HEADER: Final = struct.Struct("<24s8sII")  # name, release, format, end of the records
_RECORD: Final = struct.Struct("<IQQ")  # length, index, term; then the command and the length
_LENGTH_BYTES: Final = 4

JournalEntry = tuple[bytes, int, int]
"""Command, index and term."""


class CommandType(enum.IntEnum):
    """The first byte of a command; a pickle follows."""

    CALL = 0
    NO_OP = 1
    MEMBERSHIP = 2
    VERSION = 3


def read_journal(path: Path) -> list[JournalEntry]:
    """Return the entries of a journal; raise ``ValueError`` if it is damaged."""
    data = path.read_bytes()
    if len(data) < _HEADER.size or not data.startswith(_MAGIC):
        raise ValueError(f"{path} is not a journal of PySyncObj")
    _, _, version, end = _HEADER.unpack_from(data)
    if version != 1:
        raise ValueError(f"{path} has journal format {version}; only format 1 can be converted")
    entries: list[JournalEntry] = []
    offset = _HEADER.size
    while offset < end:
        head = data[offset : offset + _RECORD.size].ljust(_RECORD.size, b"\0")
        length, index, term = _RECORD.unpack(head)
        stop = offset + _LENGTH_BYTES + length
        command = data[offset + _RECORD.size : stop]
        complete = command and data[stop : stop + _LENGTH_BYTES] == head[:_LENGTH_BYTES]
        if not complete or (entries and index != entries[-1][1] + 1):
            raise ValueError(f"{path} is damaged at byte {offset}")
        entries.append((command, index, term))
        offset = stop + _LENGTH_BYTES
    return entries


def entries_after(journal: Sequence[JournalEntry], index: int, term: int) -> list[JournalEntry]:
    """Return the entries that continue a dump; raise ``ValueError`` if some are missing."""
    if any(entry[1] == index and entry[2] != term for entry in journal):
        return []  # the leader's dump has replaced this journal
    later = [entry for entry in journal if entry[1] > index]
    if later and later[0][1] != index + 1:
        raise ValueError(
            f"entries {index + 1} to {later[0][1] - 1} are in neither the dump nor the journal"
        )
    return later


class _RenamingUnpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        package, dot, rest = module.partition(".")
        if package == "pysyncobj":
            module = f"consensus.syncobj{dot}{rest}"
        return super().find_class(module, name)


def loads(data: bytes) -> Any:
    """Unpickle data, with this package's classes in place of PySyncObj's."""
    return _RenamingUnpickler(io.BytesIO(data)).load()


def decode_call(command: bytes) -> tuple[int, Sequence[Any], dict[str, Any]]:
    """Return the number of the method, and its positional and keyword arguments."""
    match loads(command[1:]):
        case (number, args, kwargs):
            return number, args, kwargs
        case (number, args):
            return number, args, {}
        case number:
            return number, (), {}


class _Placeholder:
    """Replaces any object in a pickle, and keeps its constructor's arguments and its state."""

    args: tuple[Any, ...] = ()
    state: Any = None

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self.args = args

    def __setstate__(self, state: Any) -> None:
        self.state = state

    def __call__(self, *args: Any) -> _Placeholder:
        return _Placeholder()

    append = extend = __setitem__ = __call__


class _PlaceholderUnpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        # Protocol 2 refers to a nested class by a call of getattr.
        return (lambda *_: _Placeholder) if name == "getattr" else _Placeholder


def _outline(data: bytes) -> Any:
    """Unpickle data without importing or running anything that they name."""
    return _PlaceholderUnpickler(io.BytesIO(data), encoding="latin-1").load()


def describe_dump(dump: bytes) -> tuple[int, int, set[str]]:
    """Return the last index, its term and the members; raise ``ValueError`` for other data."""
    try:
        _, (_, index, term), _, nodes = _outline(gzip.decompress(dump))
        members = {node if isinstance(node, str) else node.state["_id"] for node in nodes.args[0]}
    except Exception as error:  # unpickling raises exceptions of many classes
        raise ValueError(f"the dump cannot be read: {error}") from error
    return index, term, members


def members_after(members: set[str], journal: Sequence[JournalEntry]) -> set[str]:
    """Return the members after the changes in a journal."""
    for command, _, _ in journal:
        if command[0] == CommandType.MEMBERSHIP:
            action, address, *_ = _outline(command[1:])
            members = members | {address} if action == "add" else members - {address}
    return members
