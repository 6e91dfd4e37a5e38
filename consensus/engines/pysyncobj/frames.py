"""Encoding of proposals inside PySyncObj commands.

All proposals of one turn of the event loop form one *frame*, if they fit: a header with a unique
key, the proposals, and a checksum. PySyncObj pickles its commands, and miscounts bytes above 127
when it splits large ones, so frames are passed to it as base64 text.
"""

from __future__ import annotations

import binascii
import pickle
import struct
from collections.abc import Iterator, Sequence
from typing import Final

import attrs
from pysyncobj.syncobj import _COMMAND_TYPE

from consensus.engines.pysyncobj.plain import loads
from consensus.errors import StorageError
from consensus.runtime.checksums import crc32c
from consensus.types import Proposal, ProposalId

FRAME_VERSION: Final = 1

FRAME_BYTES_MAX: Final = 256 * 1024
"""Maximum size of the commands in one frame, unless a single command is larger."""

FRAME_COMMANDS_MAX: Final = 256
"""Maximum number of commands in a new frame. A member may have to apply a frame without a pause."""

COMMAND_BYTES_MAX: Final = 16 * 1024 * 1024
"""Maximum size of a command: PySyncObj keeps its whole log in memory."""

_HEADER: Final = struct.Struct("<BIQQQI")  # version, group id, member, incarnation, number, count
_ITEM: Final = struct.Struct("<QQQqI")  # member, incarnation, sequence, clock (ms), length
_CHECKSUM: Final = struct.Struct("<I")


@attrs.frozen(slots=True)
class FrameKey:
    """Identifies a frame: the sending member, its incarnation, and a sequence number."""

    member: int
    incarnation: int
    number: int


@attrs.frozen(slots=True)
class Frame:
    """Proposals of one member; without proposals, a barrier for linearizable reads."""

    key: FrameKey
    group_id: int
    proposals: tuple[Proposal, ...]


def encode_frame(frame: Frame) -> str:
    key = frame.key
    count = len(frame.proposals)
    parts = [
        _HEADER.pack(FRAME_VERSION, frame.group_id, key.member, key.incarnation, key.number, count)
    ]
    for proposal in frame.proposals:
        identity, command = proposal.id, proposal.command
        parts.append(
            _ITEM.pack(
                identity.member,
                identity.incarnation,
                identity.sequence,
                proposal.clock_ms,
                len(command),
            )
        )
        parts.append(command)
    body = b"".join(parts)
    body += _CHECKSUM.pack(crc32c(body))
    return binascii.b2a_base64(body, newline=False).decode("ascii")


def decode_frame(text: str) -> Frame:
    """Return the frame; raises ``StorageError`` if it is damaged or of an unknown version."""
    try:
        data = binascii.a2b_base64(text, strict_mode=True)
    except (binascii.Error, ValueError) as error:
        raise StorageError(f"not a frame: {error}") from None
    end = len(data) - _CHECKSUM.size
    if end < _HEADER.size:
        raise StorageError(f"not a frame: {len(data)} bytes are too few")
    if data[end:] != _CHECKSUM.pack(crc32c(data[:end])):
        raise StorageError("damaged frame: its checksum does not match")
    version, group_id, member, incarnation, number, count = _HEADER.unpack_from(data)
    if version != FRAME_VERSION:
        raise StorageError(f"frame of version {version}; this program knows {FRAME_VERSION}")
    proposals = []
    offset = _HEADER.size
    for _ in range(count):
        *identity, clock_ms, length = _ITEM.unpack_from(data, offset)
        offset += _ITEM.size
        command = data[offset : offset + length]
        offset += length
        proposals.append(Proposal(ProposalId(*identity), clock_ms, command))
    return Frame(FrameKey(member, incarnation, number), group_id, tuple(proposals))


def split_proposals(proposals: Sequence[Proposal]) -> Iterator[tuple[Proposal, ...]]:
    """Split proposals into groups that fit into one frame each, in order."""
    group: list[Proposal] = []
    size = 0
    for proposal in proposals:
        is_full = len(group) == FRAME_COMMANDS_MAX or size + len(proposal.command) > FRAME_BYTES_MAX
        if group and is_full:
            yield tuple(group)
            group, size = [], 0
        group.append(proposal)
        size += len(proposal.command)
    if group:
        yield tuple(group)


def decode_entry(command: bytes) -> Frame | None:
    """Return the frame in a log entry; None for PySyncObj's own entries.

    Raises ``StorageError`` if the entry is damaged, or was not written by this engine.
    """
    if command[0] != _COMMAND_TYPE.REGULAR:
        return None
    try:
        _, (text,) = loads(command[1:])
        if not isinstance(text, str):
            raise TypeError(f"{type(text).__name__} instead of a frame")
    except (pickle.UnpicklingError, EOFError, TypeError, ValueError) as error:
        raise StorageError(f"it was not written by this engine: {error}") from None
    return decode_frame(text)
