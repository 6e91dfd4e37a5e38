"""The LMDB environment of the store: one file, its tables, and one long write transaction.

The write transaction holds everything applied since the last commit. Reads go through it too, and
therefore see applied changes at once. ``commit`` writes it and begins the next one; ``abort``
returns to the last commit. Between ``begin_commit`` and ``end_commit`` a thread writes it, while
reads and writes continue (``kvstore.mvcc.transactions``).

The environment has a fixed map size, above the quota of the database: only address space is
reserved, and the file grows as pages are written. A commit syncs data pages but not the meta page
(LMDB's ``metasync``), so a power failure may undo the last commit as a whole. ``sync`` prevents it.
"""

from __future__ import annotations

import errno
import os
import weakref
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import lmdb

from consensus.errors import DataDamaged, StorageError
from consensus.runtime.system.file_errors import with_remedy
from consensus.runtime.system.host import address_space_limit
from consensus.runtime.system.shortage import when_available
from consensus.storage.durable import sync_directory
from kvstore.mvcc.committer import Committer
from kvstore.mvcc.fileheader import read_header
from kvstore.mvcc.records import Damaged, add_checksum, verify_checksum
from kvstore.mvcc.steps import Steps, completion_steps, in_thread
from kvstore.mvcc.transactions import Changes, Direct, Overlay, Transaction

MAP_SIZE_BYTES: Final = 64 * 2**30
"""Largest size of the memory map, and so of the database."""

ADDRESS_SPACE_PARTS: Final = 4
"""A limited address space must hold the store, its copy, a replaced file, and the process."""

FORMAT_KEY: Final = b"format"
FORMAT_PREFIX: Final = b"raftyard-kvstore-"
FORMAT: Final = FORMAT_PREFIX + b"1"
"""The value of ``FORMAT_KEY`` in the ``meta`` table; each new layout increments the number."""

META_PAGES: Final = 2
TABLES: Final = (
    b"alarms",
    b"index",
    b"lease_keys",
    b"leases",
    b"long",
    b"members",
    b"meta",
    b"revisions",
    b"auth",
)
"""Snapshots identify a table by its index in this tuple, so new tables are added at the end."""

BLOCKS_TABLE: Final = b"blocks"
"""The table of ``kvstore.mvcc.blocks``. Snapshots omit it, and releases without it ignore it."""

AUTH_KEY: Final = b"auth"
"""Name of the auth state in the ``meta`` table; it exists since the first user or role."""


def map_size_bytes() -> int:
    """Return the size to which a database can grow in this process."""
    limit = address_space_limit()
    return min(MAP_SIZE_BYTES, limit // ADDRESS_SPACE_PARTS // 2**20 * 2**20)


def _open_environment(path: Path) -> lmdb.Environment:
    return lmdb.open(
        str(path),
        subdir=False,
        map_size=map_size_bytes(),
        max_dbs=len(TABLES) + 1,
        readahead=False,
        metasync=False,
        mode=0o600,
    )


class Backend:
    """The LMDB environment in the file ``path``, created if it does not exist."""

    txn: Transaction

    def __init__(self, path: Path) -> None:
        self.path = path
        self.committing: Future[float] | None = None
        """The commit between ``begin_commit`` and ``end_commit``."""
        self.snapshots = 0
        """Number of results of ``freeze`` that are not released."""
        self._retired = False
        self._in_use_bytes = 0
        read_header(path, MAP_SIZE_BYTES)
        try:
            self.env = when_available(path, lambda: _open_environment(path))
        except lmdb.CorruptedError as error:
            raise Damaged("LMDB", b"", f"its meta pages cannot be read: {error}") from error
        except (lmdb.Error, OSError, MemoryError) as error:
            raise StorageError(_explain_open(path, error)) from error
        self._page_bytes = int(self.env.stat()["psize"])
        self._committer = Committer(self.env)
        self._finalizer = weakref.finalize(self, self._committer.close)
        try:
            self._extend_file()
            self._open_tables()
        except BaseException:
            self.close()
            raise

    def _extend_file(self) -> None:
        """Extend a truncated file with zeros, which LMDB reports as damage when it reads them.

        Reading the map beyond the end of the file would end the process with SIGBUS. A truncated
        file is not an error: LMDB does not write pages that one transaction used and freed.
        """
        if self.path.stat().st_size < self.size_bytes():
            os.truncate(self.path, self.size_bytes())

    def _open_tables(self) -> None:
        with lmdb_errors(self.path):
            self._committer.begin().result()
            txn = self._committer.txn
            self.txn = Direct(txn)
            fresh = txn.stat()["entries"] == 0
            if not fresh:
                self._check_owner()
            try:
                tables = {
                    name: self.env.open_db(name, txn=txn, create=fresh)
                    for name in TABLES
                    if name != b"auth"
                }
                # Databases of releases without users do not have this table.
                new = txn.get(AUTH_KEY, db=tables[b"meta"]) is None
                tables[b"auth"] = self.env.open_db(b"auth", txn=txn, create=new)
                tables[BLOCKS_TABLE] = self.env.open_db(BLOCKS_TABLE, txn=txn)
            except lmdb.NotFoundError as error:
                raise Damaged("LMDB", b"", f"a table is missing: {error}") from error
            for table in tables.values():
                # A damaged root page breaks the transaction silently when LMDB's statistics read
                # it; a cursor reports it.
                with txn.cursor(db=table) as cursor:
                    cursor.first()
                    cursor.last()
        self.tables = tables
        self.alarms = tables[b"alarms"]
        self.auth = tables[b"auth"]
        self.blocks = tables[BLOCKS_TABLE]
        self.index = tables[b"index"]
        self.lease_keys = tables[b"lease_keys"]
        self.leases = tables[b"leases"]
        self.long = tables[b"long"]
        self.members = tables[b"members"]
        self.meta = tables[b"meta"]
        self.revisions = tables[b"revisions"]
        if fresh:
            self.put_meta(FORMAT_KEY, FORMAT)
        elif (found := self.get_meta(FORMAT_KEY)) != FORMAT:
            raise _wrong_format(self.path, found)
        # Table handles are valid in later transactions once this one is committed.
        self.commit()
        if fresh:
            self.sync()
            sync_directory(self.path.parent)

    def _check_owner(self) -> None:
        """Raise if the database has no ``meta`` table and thus belongs to another program."""
        try:
            self.env.open_db(b"meta", txn=self.txn.base, create=False)
        except lmdb.NotFoundError:
            raise DataDamaged(
                f"{self.path} is an LMDB database, but not one of kvstore, or it is damaged"
            ) from None

    def get_meta(self, name: bytes) -> bytes | None:
        """Return a value of the ``meta`` table."""
        with lmdb_errors(self.path):
            stored = self.txn.get(name, None, self.meta)
        return None if stored is None else verify_checksum("meta", name, stored)

    def put_meta(self, name: bytes, value: bytes) -> None:
        """Set a value of the ``meta`` table."""
        self.txn.put(name, add_checksum(name, value), db=self.meta)

    def commit(self) -> None:
        """Commit the write transaction and begin the next one.

        The commit survives the end of the process, but a power failure only after ``sync`` or
        another commit.
        """
        self.begin_commit(sync=False)
        self.end_commit()

    def commit_steps(self, *, sync: bool = False) -> Steps[None]:
        """Do ``commit``, and optionally ``sync``, without blocking."""
        self.begin_commit(sync=sync)
        yield from completion_steps(self.committing)
        self.end_commit()

    def begin_commit(self, *, sync: bool) -> None:
        """Start ``commit``, and optionally ``sync``, in a thread."""
        assert self.committing is None
        with lmdb_errors(self.path):
            self._in_use_bytes = self.size_in_use_bytes()
            self.txn = Overlay(self.env.begin(), self.txn.changes)
            self.committing = self._committer.commit(sync)

    def end_commit(self) -> float:
        """Wait for the commit, and move later changes into the next write transaction.

        Return the duration of the commit in seconds. After an error the caller must ``abort``.
        """
        overlay = self.txn
        assert self.committing is not None and isinstance(overlay, Overlay)
        with lmdb_errors(self.path):
            duration_s = self.committing.result()
            self._use_write_transaction()
            for table, rows in overlay.written.items():
                put = {name: value for name, value in rows.items() if value is not None}
                if not self.txn.put_all([*put], [*put.values()], table, table is self.revisions):
                    raise Damaged("revision", min(put), "this record or a later one exists already")
                self.txn.delete_all([name for name in rows if name not in put], table)
        return duration_s

    def _use_write_transaction(self) -> None:
        if self.committing is not None:
            self.committing = None
            self.txn.base.abort()
        self.txn = Direct(self._committer.txn)

    def freeze(self) -> Overlay:
        """Return the current rows, which later writes do not change; ``release`` must follow."""
        changes: Changes = defaultdict(dict)
        changes.update((table, rows.copy()) for table, rows in self.txn.changes.items())
        with lmdb_errors(self.path):
            # The changes give the same rows whether a commit in progress is visible or not.
            frozen = Overlay(self.env.begin(), changes)
        self.snapshots += 1
        return frozen

    def release(self, frozen: Overlay) -> None:
        """End the read transaction of a result of ``freeze``."""
        frozen.base.abort()
        self.snapshots -= 1
        if self._retired:
            self.close_later()

    def sync(self) -> None:
        """Make the last commit durable."""
        with lmdb_errors(self.path):
            self.env.sync(True)

    def abort(self) -> None:
        """Discard all changes since the last commit, and begin the next write transaction."""
        with lmdb_errors(self.path):
            self._committer.begin().result()
            self._use_write_transaction()

    def size_bytes(self) -> int:
        """Return the size of the file, including free pages that LMDB will reuse."""
        return int(self.env.info()["last_pgno"] + 1) * self._page_bytes

    def size_in_use_bytes(self) -> int:
        """Return the size of all pages that hold data, without changes made during a commit."""
        if self.committing is not None:
            return self._in_use_bytes
        txn = self.txn.base
        pages = META_PAGES
        for table in (None, *self.tables.values()):
            stat = txn.stat() if table is None else txn.stat(table)
            pages += stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]
        return pages * self._page_bytes

    def close(self) -> None:
        """Discard uncommitted changes and close the file."""
        self._finalizer()

    def close_later(self) -> None:
        """Do ``close`` in a thread, when all snapshots are released."""
        self._retired = True
        if not self.snapshots:
            in_thread(self.close)


@contextmanager
def lmdb_errors(path: Path) -> Iterator[None]:
    """Replace errors of LMDB by ``storage_error``."""
    try:
        yield
    except lmdb.Error as error:
        raise storage_error(path, error) from error


_DAMAGE: Final = (
    lmdb.CorruptedError,
    lmdb.CursorFullError,  # the pages form a cycle
    lmdb.IncompatibleError,
    lmdb.InvalidError,
    lmdb.PageNotFoundError,
    lmdb.PanicError,
)


def storage_error(path: Path, error: lmdb.Error) -> StorageError:
    """Return the ``StorageError`` for an error of LMDB: ``Damaged`` if it means damage."""
    if isinstance(error, _DAMAGE):
        return Damaged("LMDB", b"", str(error))
    if isinstance(error, lmdb.MapFullError):
        return StorageError(
            f"{path} has reached its largest size, {map_size_bytes() >> 20} MiB. Compact the "
            "history, and lower --quota-backend-bytes so that the quota acts first"
        )
    message, number = f"{path} cannot be written or read: {error}", getattr(error, "code", None)
    if number == errno.EIO:  # LMDB also reports a short write to a full disk with this number
        message += ". Check the disk's free space"
    if number in (errno.EACCES, errno.EIO, errno.EROFS, errno.ENOMEM):
        return StorageError(with_remedy(message, number))
    return StorageError(f"{message}. Check the disk's free space and the system log, then restart")


def _explain_open(path: Path, error: BaseException) -> str:
    if isinstance(error, (lmdb.InvalidError, lmdb.VersionMismatchError)):
        # ``read_header`` accepted the file: the error concerns its lock file.
        return (
            f"{path} is open in another program that uses another release of LMDB: end that "
            "program, and start again"
        )
    if isinstance(error, (lmdb.MemoryError, MemoryError)):
        return (
            f"{path} cannot be opened: {os.strerror(errno.ENOMEM)}. It needs "
            f"{map_size_bytes() >> 20} MiB of address space (not of memory), or its own size if "
            "that is larger. Free memory, or raise `ulimit -v` or systemd's LimitAS"
        )
    number = getattr(error, "code", None) or getattr(error, "errno", None)
    default = f"Check that it and {path}-lock are files of this user, and check the disk"
    return with_remedy(f"{path} or its lock file cannot be opened: {error}", number, default)


def _wrong_format(path: Path, found: bytes | None) -> StorageError:
    if found is not None and found.startswith(FORMAT_PREFIX):
        return StorageError(
            f"{path} was written in format {found.decode(errors='replace')}; this kvstore reads "
            f"{FORMAT.decode()}. Start the newer kvstore that wrote it"
        )
    return DataDamaged(f"{path} has no format record: it is damaged or incomplete")
