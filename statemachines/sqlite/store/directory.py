"""The files of one machine.

The database is ``state-N.sqlite`` with the highest number. A received snapshot gets the next number
by a rename, so a crash leaves the old state or the new one, each with its own write-ahead log.
"""

from __future__ import annotations

import contextlib
import re
import shutil
import tempfile
import weakref
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, wait
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, Final

from consensus import Position
from consensus.plugins import Step, Steps, sync_data, sync_directory
from consensus.runtime.system.files import (
    create_private,
    matching_files,
    remove_leftover,
    replace_file,
)
from statemachines.sqlite.store import indexes, tables
from statemachines.sqlite.store.errors import check_files, storage_errors
from statemachines.sqlite.store.session import SessionSettings, connect
from statemachines.sqlite.store.store import Store, in_thread
from statemachines.sqlite.store.temporary import provide_temporary_directory
from statemachines.sqlite.store.writer import Writer

MAGIC: Final = b"SQLite format 3\0"

_STATE: Final = re.compile(r"state-(\d+)\.sqlite")
_INCOMING: Final = "incoming.sqlite"
CHECKED_COPY: Final = f"{_INCOMING}-check-"
"""Begins the name of a temporary copy. Opening the directory removes leftover copies."""
_DISCARDED: Final = "discarded.sqlite"
_WRITE_BYTES: Final = 16 * 1024 * 1024


class Directory:
    """Opens, replaces and discards the database in a directory."""

    def __init__(
        self, path: Path, settings: SessionSettings, *, context_time: bool = False
    ) -> None:
        self._path = path
        self._settings = settings
        self._open = partial(Store, settings=settings, context_time=context_time)
        self._number = _current_number(path)
        self.store: Store | None = None

    @property
    def _current(self) -> Path:
        return self._path / f"state-{self._number}.sqlite"

    def open(self) -> None:
        self._remove_leftovers()
        with storage_errors(self._path):
            provide_temporary_directory(self._path)
        check_files(self._current, whole=False)  # SQLite would fall back to read-only access
        self.store = self._open(self._current)

    def close(self) -> None:
        if self.store is not None:
            self.store.close()

    def discard(self) -> None:
        """Begin an empty database. The old one is kept, in case no other member has its data."""
        self.close()
        with storage_errors(self._path):
            if self.store is None or self.store.batches.position.index:
                for suffix in "", "-wal":
                    (self._path / f"{_DISCARDED}{suffix}").unlink(missing_ok=True)
                    with contextlib.suppress(FileNotFoundError):
                        current = Path(f"{self._current}{suffix}")
                        replace_file(current, self._path / f"{_DISCARDED}{suffix}")
            self._number += 1
            self.open()
            sync_directory(self._path)

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        """Replace the database with a snapshot. Other threads wait for the disk."""
        incoming = self._path / _INCOMING
        with storage_errors(incoming):
            try:
                self._remove(f"{_INCOMING}*")  # the log of an earlier attempt must not be applied
                with create_private(incoming) as file:
                    yield from _write_steps(file, chunks)
                prepare = partial(_prepare_received, incoming, position, self._settings)
                yield from _finished(in_thread(prepare))
                self._number += 1
                replace_file(incoming, self._current)
                sync_directory(self._path)
            except BaseException:
                with contextlib.suppress(OSError):  # the next restore or start removes them
                    self._remove(f"{_INCOMING}*")
                raise
        # If the new database cannot be opened, queries still need the files of the previous one.
        previous, self.store = self.store, self._open(self._current, has_new_indexes=True)
        try:
            self._remove_leftovers()
        finally:
            if previous is not None:
                in_thread(previous.retire)  # freeing a large file takes long

    def _remove_leftovers(self) -> None:
        with storage_errors(self._path):
            self._remove(f"{_INCOMING}*")
            self._remove("state-*.sqlite*")

    def _remove(self, pattern: str) -> None:
        files = matching_files(self._path, pattern)
        for file in files:
            if not (file.name.startswith(self._current.name) and self._current in files):
                remove_leftover(file)


def _current_number(path: Path) -> int:
    matches = [_STATE.fullmatch(file.name) for file in path.iterdir()]
    return max((int(match[1]) for match in matches if match), default=1)


def current_database(path: Path) -> Path:
    """Return the file that a ``Directory`` would open. It may not exist."""
    return path / f"state-{_current_number(path)}.sqlite"


def _finished(future: Future[Any]) -> Steps[None]:
    try:
        yield future
    finally:
        wait([future])
    future.result()


def _write_steps(file: BinaryIO, chunks: Iterable[bytes]) -> Steps[None]:
    """Write and sync one block of chunks while the next is collected."""

    def write(block: list[bytes]) -> None:
        file.writelines(block)
        file.flush()
        sync_data(file.fileno())

    writing, size = in_thread(partial(write, [])), 0
    block: list[bytes] = []
    try:
        for chunk in chunks:
            block.append(chunk)
            size += len(chunk)
            yield None
            if size >= _WRITE_BYTES:
                yield from _finished(writing)
                writing, block, size = in_thread(partial(write, block)), [], 0
        yield from _finished(writing)
        yield from _finished(in_thread(partial(write, block)))
    finally:
        wait([writing])


def _prepare_received(path: Path, position: Position, settings: SessionSettings) -> None:
    """Set the position and the indexes of a received file. Closing it leaves no other file."""
    with path.open("rb") as file:
        if file.read(len(MAGIC)) != MAGIC:
            raise ValueError("the snapshot is not an SQLite database")
    with contextlib.closing(connect(path)) as connection:

        def run(*statement: Any) -> list[Any]:
            return connection.execute(*statement).fetchall()

        run("PRAGMA synchronous = FULL")
        run("PRAGMA checkpoint_fullfsync = ON")
        run("PRAGMA journal_mode = WAL")
        run("BEGIN")
        tables.create_tables(run)
        tables.delete_batches(run)
        tables.add_batch(run, position, None)
        run("COMMIT")
    # Damage can be confirmed only here, because the caller removes the file after an error.
    with (
        storage_errors(path, settings.connect),
        contextlib.closing(Writer(path, settings)) as writer,
    ):
        indexes.rebuild_for_these_versions(writer)  # ``Store`` would do it in the event loop
        writer.run("PRAGMA main.wal_checkpoint(TRUNCATE)")  # unlike close(), it reports errors


def temporary_path() -> Path:
    """Create the directory of a machine that belongs to no member."""
    return Path(tempfile.mkdtemp(prefix="raftyard-sqlite-"))


def remove_with(machine: object, directory: Directory, path: Path) -> None:
    """Delete a temporary directory when its machine is garbage collected."""

    def remove() -> None:
        if directory.store:
            directory.store.retire()
        shutil.rmtree(path, ignore_errors=True)

    weakref.finalize(machine, remove)
