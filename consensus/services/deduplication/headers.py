"""Headers of logged commands that make a repeated call apply once (thesis, section 6.3).

After the four bytes of its kind, a header has, little-endian:

- numbered: 16 bytes for the caller, its sequence number, and the lowest number still pending.
- keyed: 16 bytes of the hash of an idempotency key.
- repeated: the time of the first attempt. A header of another kind follows.
"""

from __future__ import annotations

import hashlib
import os
import struct
from typing import Final

from consensus.errors import InvalidCommand

MAGIC: Final = b"\xffRY"
NUMBERED_KIND: Final = MAGIC + b"n"
KEYED_KIND: Final = MAGIC + b"k"
REPEATED_KIND: Final = MAGIC + b"r"
NUMBERED: Final = struct.Struct("<4s16sQQ")
CALLER_END: Final = 20
"""Bytes of a numbered header that are equal in all calls of one caller."""
KEYED: Final = struct.Struct("<4s16s")
REPEATED: Final = struct.Struct("<4sq")
_SIZES: Final = {NUMBERED_KIND: NUMBERED.size, KEYED_KIND: KEYED.size}


def new_caller() -> bytes:
    """Return the id of a new caller."""
    return os.urandom(16)


def numbered(caller: bytes, sequence: int, finished: int, command: bytes) -> bytes:
    """Return a command that applies once. The caller's calls below ``finished`` have ended."""
    return NUMBERED.pack(NUMBERED_KIND, caller, sequence, finished) + command


def keyed(key: str, command: bytes) -> bytes:
    """Return a command that applies once for an idempotency key."""
    digest = hashlib.sha256(key.encode(errors="surrogatepass")).digest()
    return KEYED.pack(KEYED_KIND, digest) + command


def repeated(command: bytes, first_sent_ms: int) -> bytes:
    """Mark a numbered or keyed command as one that may have been applied since that time."""
    return REPEATED.pack(REPEATED_KIND, int(first_sent_ms)) + command


def split(command: bytes) -> tuple[bytes, bytes]:
    """Return the headers of a command, if it has any, and the rest.

    Raises:
        InvalidCommand: a header is incomplete or of an unknown kind.
    """
    if not command.startswith(MAGIC):
        return b"", command
    start = REPEATED.size if command.startswith(REPEATED_KIND) else 0
    size = _SIZES.get(command[start : start + 4])
    if size is None or len(command) < start + size:
        raise InvalidCommand("the command has an invalid header")
    return command[: start + size], command[start + size :]
