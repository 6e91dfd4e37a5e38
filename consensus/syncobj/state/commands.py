"""Commands in the log. Each is a batch of calls of one node.

format   u8
origin   u64   random, new at each start of a node
number   u64   1, 2, 3, ... for each origin
calls          a pickled list of ``Call``
"""

from __future__ import annotations

import pickle
import struct
from typing import Final

FORMAT: Final = 1
PICKLE_PROTOCOL: Final = 5
HEADER: Final = struct.Struct("<BQQ")

SET_VERSION: Final = "version"
"""The key of the call that changes the code version."""

Call = tuple[str, bytes]
"""The key of a method, and its pickled ``(args, kwargs)``."""


def encode_command(origin: int, number: int, calls: list[Call]) -> bytes:
    return HEADER.pack(FORMAT, origin, number) + pickle.dumps(calls, PICKLE_PROTOCOL)


def decode_command(command: bytes) -> tuple[int, int, list[Call]]:
    """Return origin, number and calls; raise ``ValueError`` for another format."""
    found, origin, number = HEADER.unpack_from(command)
    if found != FORMAT:
        raise ValueError(f"a command has format {found}; this release reads format {FORMAT}")
    return origin, number, pickle.loads(memoryview(command)[HEADER.size :])
