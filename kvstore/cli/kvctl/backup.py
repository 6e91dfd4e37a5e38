"""Reads backup files and restores data directories from them.

A restore creates the data directory of one member of a new cluster: run it for each member with the
same source and options. Every source is converted to the rows of a snapshot stream.
"""

from __future__ import annotations

import enum
import shutil
from collections.abc import Generator, Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

import click

from consensus.errors import ConfigError, StorageError
from consensus.runtime.checksums import extend_crc32c
from consensus.runtime.system import require_unix
from kvstore.apply.machine import DATABASE_NAME, KVStateMachine
from kvstore.cli.kvctl.failures import Failure
from kvstore.cli.kvctl.printers import SnapshotStatus
from kvstore.cli.kvctl.restoring import new_data_directory
from kvstore.cluster.identity import compute_identity
from kvstore.etcdsnapshot.bbolt import is_bbolt_file
from kvstore.etcdsnapshot.database import open_database, summarize
from kvstore.etcdsnapshot.importing import import_database
from kvstore.flags.golang import UsageError
from kvstore.mvcc.backend import TABLES, lmdb_errors
from kvstore.mvcc.fileheader import is_lmdb_file
from kvstore.mvcc.snapshot_file import DIGEST_BYTES, stream_pieces
from kvstore.mvcc.state import STATE_KEY
from kvstore.mvcc.stream import (
    META,
    REVISIONS,
    Row,
    checked_rows,
    decode_stream,
    encode_stream,
    stored_state,
    with_bumped_revision,
)
from kvstore.server.config import ServerConfig, load_config
from kvstore.server.datadir import DataDirectory
from kvstore.server.engines import restore_engine

ETCD_DATABASE: Final = "member/snap/db"
ETCD_WAL: Final = "member/wal"

DOWNGRADE_ROW: Final = (TABLES.index(b"members"), bytes(8))
"""Holds the target of a downgrade, which does not concern the new cluster."""

BEGINNING_BYTES: Final = 64
"""Bytes that identify the kind of a file."""
COMPRESSED: Final = (b"\x1f\x8b", b"PK\x03\x04", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd", b"BZh")
"""The first bytes of gzip, zip, xz, zstd and bzip2 files."""


class Source(enum.Enum):
    """The kinds of files and directories that can be restored."""

    ETCD_SNAPSHOT = "a snapshot in etcd's format"
    ETCD_DIRECTORY = "a data directory of etcd"
    STREAM = "a snapshot in the format of release 0.1.0"
    STORE = "a copy of a member's store"


def status_of(path: Path) -> SnapshotStatus:
    """Verify a backup and return its hash, revision and size.

    Raises:
        Failure: the file is not a complete backup; the message says what it is.
    """
    source = _identify(path)
    if source in (Source.STORE, Source.ETCD_DIRECTORY):
        raise Failure(f"{path} is {source.value}, not a backup: `kvctl snapshot restore` reads it")
    try:
        if source is Source.STREAM:
            return _status_of_stream(path)
        return SnapshotStatus(*summarize(path))
    except (StorageError, OSError) as error:
        raise Failure(f"{path}: {error}") from None


def _status_of_stream(path: Path) -> SnapshotStatus:
    crc = keys = 0
    sealed_state: bytes | None = None

    def counted() -> Iterator[bytes]:
        nonlocal crc
        for piece in stream_pieces(path):
            crc = extend_crc32c(crc, piece)
            yield piece

    for number, name, value in checked_rows(decode_stream(counted())):
        keys += number == REVISIONS
        if (number, name) == (META, STATE_KEY):
            sealed_state = value
    revision = stored_state(sealed_state).revision
    return SnapshotStatus(crc, revision, keys, path.stat().st_size - DIGEST_BYTES)


def restore(
    path: Path, flags: list[str], *, skip_hash_check: bool = False, bump_revision: int = 0
) -> ServerConfig:
    """Create a member's data directory from any ``Source``; return the member's settings.

    Args:
        flags: the member's flags for ``kvstore``: name, data directory, initial cluster.
        skip_hash_check: accept a backup with a wrong or missing SHA-256, or a copy of a member's
            database.
        bump_revision: added to the newest revision; all earlier ones are then compacted.

    Raises:
        Failure: the backup or a flag is wrong, or the directory is not empty.
    """
    source = _identify(path)
    if source is Source.STORE and not skip_hash_check:
        raise Failure(
            f"{path} is a copy of a member's store, which has no hash: add --skip-hash-check"
        )
    try:
        require_unix("a data directory of kvstore")
        config = load_config(flags, {}, offline=True)
    except (ConfigError, UsageError) as error:
        raise Failure(str(error)) from None
    target = config.data_dir
    try:
        with (
            new_data_directory(target) as directory,
            closing(_rows(source, path, directory.with_name("copy"), skip_hash_check)) as rows,
        ):
            kept: Iterator[Row] = (row for row in rows if row[:2] != DOWNGRADE_ROW)
            if bump_revision:
                kept = with_bumped_revision(kept, bump_revision)
            _build(directory, config, kept)
    except (ConfigError, StorageError, OSError) as error:
        raise Failure(f"cannot restore {path} to {target}: {error}") from None
    return config


def _build(directory: Path, config: ServerConfig, rows: Iterator[Row]) -> None:
    identity = compute_identity(config.initial_cluster, config.name, config.cluster_token)
    data = DataDirectory(directory, identity, engine=config.engine)
    try:
        restore_engine(config, identity, data, encode_stream(rows))
        data.sync()
    finally:
        data.close()


def _rows(source: Source, path: Path, scratch: Path, skip_hash: bool) -> Generator[Row]:
    """Yield the verified rows of a source; ``scratch`` is a new directory for a temporary store."""
    if source is Source.STREAM:
        yield from checked_rows(decode_stream(stream_pieces(path, skip_hash=skip_hash)))
        return
    scratch.mkdir(mode=0o700)
    if source is Source.STORE:  # LMDB writes to files that it opens
        shutil.copyfile(path, scratch / DATABASE_NAME)
    machine = KVStateMachine(scratch, min_lease_ttl_s=1)
    try:
        with lmdb_errors(machine.store.path):
            _load(source, path, machine, skip_hash)
        frozen = machine.snapshot()
        try:
            yield from checked_rows(decode_stream(frozen.chunks()))
        finally:
            frozen.release()
    finally:
        machine.close_without_commit()
        shutil.rmtree(scratch)


def _load(source: Source, path: Path, machine: KVStateMachine, skip_hash: bool) -> None:
    notes = []
    if source is Source.ETCD_SNAPSHOT:
        with open_database(path, skip_hash=skip_hash) as database:
            notes = import_database(database, machine)
    elif source is Source.ETCD_DIRECTORY:
        with open_database(path / ETCD_DATABASE, skip_hash=True) as database:
            notes = import_database(database, machine, path / ETCD_WAL)
    else:  # the store may have been copied while a server wrote to it
        for _ in machine.scrub_steps():
            pass
    for note in notes:
        click.echo(f"Note: {note}", err=True)


def _identify(path: Path) -> Source:
    try:
        if (path / ETCD_DATABASE).exists():
            return Source.ETCD_DIRECTORY
        with path.open("rb") as file:
            beginning = file.read(BEGINNING_BYTES)
    except IsADirectoryError:
        raise Failure(
            f"{path} is neither a snapshot nor a data directory of etcd: it has no {ETCD_DATABASE}"
        ) from None
    except OSError as error:
        raise Failure(f"cannot read {path}: {error.strerror}") from None
    if beginning.startswith(COMPRESSED):
        raise Failure(f"{path} is compressed: unpack it first")
    if is_bbolt_file(beginning):
        return Source.ETCD_SNAPSHOT
    return Source.STORE if is_lmdb_file(beginning) else Source.STREAM
