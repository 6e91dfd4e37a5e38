"""Opens and summarises a snapshot of etcd, or the database in its data directory.

A snapshot is the database followed by its SHA-256.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, NamedTuple

from google.protobuf.message import DecodeError

from consensus.errors import StorageError
from consensus.runtime.checksums import extend_crc32c
from consensus.runtime.system.files import try_lock
from kvstore.etcdsnapshot import schema
from kvstore.etcdsnapshot.bbolt import Reader, damaged
from kvstore.mvcc.snapshot_file import BLOCK_BYTES, DIGEST_BYTES, PIECE_BYTES
from kvstore.pb.mvccpb_pb2 import KeyValue


class Summary(NamedTuple):
    """The figures of ``etcdutl snapshot status``; ``keys`` counts existing keys."""

    hash: int
    revision: int
    keys: int
    size_bytes: int


@contextmanager
def open_database(path: Path, *, skip_hash: bool = False) -> Iterator[Reader]:
    """Open a database for reading; no etcd can start on it meanwhile.

    Raises:
        StorageError: it is in use or damaged; also for messages that the body cannot decode.
    """
    with path.open("rb") as file:
        try:
            try_lock(file.fileno(), shared=True)
        except BlockingIOError:
            raise StorageError(
                "a running etcd uses the database: stop it, or use `snapshot save`"
            ) from None
        if not skip_hash:
            _check_hash(file)
        database = Reader(file)
        if not {schema.KEYS, schema.META} <= set(database.buckets):
            raise StorageError("it is a bbolt database, but not one of etcd")
        try:
            yield database
        except (DecodeError, UnicodeDecodeError) as error:
            raise damaged(f"a value cannot be decoded ({error})") from None


def _check_hash(file: BinaryIO) -> None:
    size = os.fstat(file.fileno()).st_size
    if size % BLOCK_BYTES == 0:
        raise StorageError(
            "it has no hash: add --skip-hash-check if it was copied from a data directory"
        )
    if size % BLOCK_BYTES != DIGEST_BYTES:
        raise StorageError(f"it is not a whole snapshot ({size} bytes); save it again")
    digest = hashlib.sha256()
    for remaining in range(size - DIGEST_BYTES, 0, -PIECE_BYTES):
        digest.update(file.read(min(remaining, PIECE_BYTES)))
    if file.read() != digest.digest():
        raise StorageError("it is damaged: its checksum does not match; save it again")


def summarize(path: Path) -> Summary:
    """Read a whole database, and verify its SHA-256 if it has one."""
    crc = revision = 0
    keys = set()
    with open_database(path, skip_hash=path.stat().st_size % BLOCK_BYTES == 0) as database:
        for bucket in database.buckets:
            crc = extend_crc32c(crc, bucket)
            for name, value in database.items(bucket):
                crc = extend_crc32c(crc, name + value)
                if bucket == schema.KEYS:
                    revision, _, tombstone = schema.decode_revision(name)
                    key = KeyValue.FromString(value).key
                    if tombstone:
                        keys.discard(key)
                    else:
                        keys.add(key)
        return Summary(crc, revision, len(keys), database.size_bytes)
