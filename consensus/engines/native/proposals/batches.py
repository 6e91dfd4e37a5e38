"""Log entries that hold many commands: what a node proposes in one turn of its loop.

An entry costs the leader, each member, the network and the disk the same whatever it holds. All
proposals of an entry are of one node, and are appended, lost or forwarded together. The data of a
COMMAND entry, little-endian:

    count        u32   of the proposals, at least 1
    member       u64   of all ``ProposalId``s
    incarnation  u64   of all ``ProposalId``s
    sequences    u64   each
    clocks       u64   each, in milliseconds
    lengths      u32   each, of the commands
    commands
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, pairwise
from typing import Final

from consensus.raft.messages import EntryKind, LogEntry
from consensus.types import Committed, Proposal

BATCH_COMMANDS_MAX: Final = 256
"""Commands in one entry."""

BATCH_BYTES_MAX: Final = 256 * 1024
"""Bytes of commands in one entry. A longer command is alone in its entry."""

_HEAD: Final = struct.Struct("<IQQ")
_COUNT_BYTES: Final = 4
_ROW_BYTES: Final = 8 + 8 + 4


def split(proposals: Sequence[Proposal]) -> Iterator[Sequence[Proposal]]:
    """Yield the proposals of each entry, in order."""
    first = size = 0
    for number, (_, _, command) in enumerate(proposals):
        size += len(command)
        if number > first and (size > BATCH_BYTES_MAX or number - first >= BATCH_COMMANDS_MAX):
            yield proposals[first:number]
            first, size = number, len(command)
    if first < len(proposals):
        yield proposals[first:]


def encode_batch(proposals: Sequence[Proposal]) -> bytes:
    """Return the data of a COMMAND entry with these proposals of one node."""
    identities, clocks, commands = zip(*proposals, strict=True)
    count = len(commands)
    (member, incarnation, _) = identities[0]
    columns = struct.pack(
        f"<{2 * count}Q{count}I",
        *[identity[2] for identity in identities],
        *clocks,
        *map(len, commands),
    )
    return b"".join((_HEAD.pack(count, member, incarnation), columns, *commands))


def decode_batch(data: bytes, term: int, command_index: int) -> Committed:
    """Decode the data of a COMMAND entry whose first command has ``command_index``."""
    count, member, incarnation = _HEAD.unpack_from(data)
    columns = struct.unpack_from(f"<{2 * count}Q{count}I", data, _HEAD.size)
    start = _HEAD.size + count * _ROW_BYTES
    ends = accumulate(columns[2 * count :], initial=start)
    return Committed(
        term,
        command_index,
        member,
        incarnation,
        columns[:count],
        columns[count : 2 * count],
        [data[begin:end] for begin, end in pairwise(ends)],
    )


def decode_batches(entries: Iterable[LogEntry], command_index: int) -> Iterator[Committed]:
    """Decode the commands of consecutive entries. The first command has ``command_index``."""
    for entry in entries:
        if count := entry_command_count(entry):
            yield decode_batch(entry.data, entry.term, command_index)
            command_index += count


def command_count(data: bytes) -> int:
    """Return the number of commands in the data of a COMMAND entry."""
    return int.from_bytes(data[:_COUNT_BYTES], "little")


def entry_command_count(entry: LogEntry) -> int:
    """Return the number of commands in an entry of any kind."""
    _, _, kind, data = entry
    return command_count(data) if kind is EntryKind.COMMAND else 0
