"""The checkpoint of a member that has durable machines: a snapshot of everything else.

The log is kept from the checkpoint on. A start restores it and applies the log again, and each
durable machine skips the commands that it has on disk. The file has one line of JSON, the snapshot,
and the SHA-256 of both.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import attrs

from consensus.errors import StorageError
from consensus.runtime.logs import get_logger
from consensus.storage.durable import sync_directory, sync_file
from consensus.types import Position

log = get_logger(__name__)

FILE_NAME: Final = "checkpoint"
FORMAT: Final = 1
_DIGEST_BYTES: Final = 32


class Checkpoint(NamedTuple):
    position: Position
    required: Mapping[str, int]
    """The index that each durable machine has on disk, at least."""
    chunks: Sequence[bytes]


def write_checkpoint(directory: Path, checkpoint: Checkpoint) -> None:
    """Replace the checkpoint durably. It blocks."""
    header = [FORMAT, attrs.astuple(checkpoint.position), checkpoint.required]
    temporary, digest = directory / f"{FILE_NAME}.tmp", hashlib.sha256()
    temporary.touch(0o600)
    with temporary.open("wb") as file:
        for chunk in (json.dumps(header).encode() + b"\n", *checkpoint.chunks):
            digest.update(chunk)
            file.write(chunk)
        file.write(digest.digest())
        file.flush()
        sync_file(file.fileno())
    temporary.replace(directory / FILE_NAME)
    sync_directory(directory)


def read_checkpoint(directory: Path) -> Checkpoint | None:
    """Return the checkpoint; None if it is missing or damaged."""
    path = directory / FILE_NAME
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return None
    content = data[:-_DIGEST_BYTES]
    if hashlib.sha256(content).digest() != data[-_DIGEST_BYTES:]:
        log.error("the checkpoint is damaged", path=str(path))
        return None
    header, _, snapshot = content.partition(b"\n")
    version, position, required, *_ = json.loads(header)
    if version != FORMAT:
        raise StorageError(f"{path} has format {version}, which needs a later release of Raftyard")
    return Checkpoint(Position(*position), required, [snapshot])


def remove_checkpoint(directory: Path) -> None:
    (directory / FILE_NAME).unlink(missing_ok=True)
    sync_directory(directory)
