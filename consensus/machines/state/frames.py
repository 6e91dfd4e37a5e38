"""The snapshot format for several machines: frames, each preceded by its length.

The first frame is a header with the version and the names of the sections. Each section is the
snapshot of a machine, followed by an empty frame. Version 2 also has sections of the framework,
whose names begin with ``$``. Version 3 has sections that release 0.2.0 would ignore, so that it
refuses the snapshot. Version 4 has the section ``$release``, so that release 0.3.0 refuses it.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from typing import Final, NamedTuple

from consensus.statemachine import StateSnapshot, Step

FORMAT: Final = "MachineSet"
FRAME_BYTES: Final = 32 * 1024
FRAME_BYTES_MAX: Final = 252 * 1024
_LENGTH: Final = struct.Struct("<I")
_VERSIONS_OF_SECTIONS: Final = {"$calls": 2, "$events": 2, "$release": 4}
_MAGIC: Final = f'["{FORMAT}", '.encode()


class Section(NamedTuple):
    """A part of a snapshot; ``used`` says whether its machine has applied a command."""

    name: str
    used: bool
    chunks: Iterator[bytes]

    @property
    def is_machine(self) -> bool:
        return not self.name.startswith("$")


class FileSnapshot(StateSnapshot):
    """A snapshot whose chunks do not need to be encoded, which allows larger frames."""


class FramedSnapshot(StateSnapshot):
    """Snapshots by the name of their section."""

    def __init__(self, sections: Mapping[str, StateSnapshot], used: Iterable[str]) -> None:
        self._used = sorted(used)
        self._sections = sections

    def freeze_steps(self) -> Iterator[Step]:
        return chain.from_iterable(each.freeze_steps() for each in self._sections.values())

    def chunks(self) -> Iterator[bytes]:
        own = {name for name in self._sections if name.startswith("$")}
        version = max((_VERSIONS_OF_SECTIONS.get(name, 3) for name in own), default=1)
        yield _frame(json.dumps([FORMAT, version, list(self._sections), self._used]).encode())
        for snapshot in self._sections.values():
            # Frames have a fixed size, so that equal states have equal bytes on all members.
            buffer, size = (
                bytearray(),
                FRAME_BYTES_MAX if isinstance(snapshot, FileSnapshot) else FRAME_BYTES,
            )
            for chunk in snapshot.chunks():
                buffer += chunk
                while len(buffer) >= size:
                    yield _frame(buffer[:size])
                    del buffer[:size]
            yield (_frame(buffer) if buffer else b"") + _frame(b"")

    def release(self) -> None:
        for snapshot in self._sections.values():
            snapshot.release()


def read_sections(chunks: Iterable[bytes]) -> Iterator[Section]:
    """Yield the sections of a snapshot. That of a single machine is one section named "".

    Raises:
        ValueError: the snapshot is incomplete, or of a later release.
    """
    rest, start = iter(chunks), b""
    for chunk in rest:
        start += chunk
        if len(start) >= _LENGTH.size + len(_MAGIC):
            break
    whole = chain([start] if start else [], rest)
    if not start.startswith(_MAGIC, _LENGTH.size):
        yield Section("", True, whole)
        return
    frames = _read_frames(whole)
    _, version, names, used, *_ = json.loads(next(frames))
    if version not in (1, 2, 3, 4):
        raise ValueError(f"a snapshot of version {version} needs a later release of Raftyard")
    for name in names:
        section = iter(frames.__next__, b"")
        yield Section(name, name in used, section)
        for _ in section:
            pass
    for _ in rest:  # the source verifies its checksum at the end
        pass


def used_machines(chunks: Iterable[bytes]) -> list[str]:
    """Return the machines that have applied a command, also those without a section."""
    _, _, _, used, *_ = json.loads(next(_read_frames(chunks)))
    return list(used)


def _frame(data: bytes | bytearray) -> bytes:
    return _LENGTH.pack(len(data)) + data


def _read_frames(chunks: Iterable[bytes]) -> Iterator[bytes]:
    buffer = bytearray()
    for chunk in chunks:
        buffer += chunk
        while len(buffer) >= _LENGTH.size:
            end = _LENGTH.size + _LENGTH.unpack_from(buffer)[0]
            if len(buffer) < end:
                break
            yield bytes(buffer[_LENGTH.size : end])
            del buffer[:end]
    raise ValueError("not a complete snapshot of a MachineSet")
