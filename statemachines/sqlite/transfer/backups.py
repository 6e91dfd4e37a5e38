"""Converts an SQLite file or a dump to a backup from which a group can start, and back."""

from __future__ import annotations

import gzip
import os
import shutil
import sqlite3
import tempfile
import warnings
import zlib
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from functools import partial
from itertools import chain
from pathlib import Path

from consensus.errors import StorageError
from consensus.plugins import (
    BackupInfo,
    BackupWriter,
    encode_backup,
    machine_states,
    open_backup,
    sync_directory,
    sync_file,
)
from statemachines.sqlite.database import Database
from statemachines.sqlite.machine import SqliteMachine
from statemachines.sqlite.store import guards, tables
from statemachines.sqlite.store.directory import MAGIC
from statemachines.sqlite.store.errors import code_of, is_statement_error, storage_errors
from statemachines.sqlite.store.session import SessionSettings
from statemachines.sqlite.store.writer import Writer
from statemachines.sqlite.syntax import first_word
from statemachines.sqlite.transfer.dumps import dump
from statemachines.sqlite.transfer.findings import find_problems
from statemachines.sqlite.transfer.scripts import Scanner, decoded_lines

_READ_BYTES = 1024 * 1024


def import_database(
    source: Path | str,
    backup: Path | str,
    machine: type[SqliteMachine] = Database,
    *,
    schema_version: int | None = None,
) -> None:
    """Convert an SQLite file to a backup from which you can bootstrap a group.

    The database becomes the group's only state machine. You get a warning if commands will not be
    able to use some parts of the schema, if the result has no tables, or if a dump rolled back a
    transaction.

    Args:
        source: an SQLite file, or an SQL dump in UTF-8. The file is not modified, and may be in
            use. It is decompressed if its name ends with ``.gz``.
        backup: the backup file to create. Pass it to every member with
            ``Replica(..., restore=backup)``.
        machine: the class that will use the database.
        schema_version: how many of the class's migration scripts have already been applied to the
            file. A file from ``export_database`` records this number itself.

    Raises:
        StorageError: the file cannot be read or is damaged, or the backup exists.
        ValueError: ``schema_version`` is missing or too large.
    """
    source = Path(source)
    with _work_file(Path(backup)) as copy:
        settings = SessionSettings(machine)
        try:
            problems = _copy(source, copy, settings)
            problems += _prepare(source, copy, machine, schema_version)
        except UnicodeError as error:
            raise StorageError(
                f"cannot import {source}, which is neither an intact SQLite file nor a dump: "
                f"{error}"
            ) from error
        except (sqlite3.Error, OSError, EOFError, zlib.error) as error:
            raise StorageError(f"cannot import {source}: {error}") from error
        info = BackupInfo(
            index=1,
            term=1,
            clock_ms=0,
            created=datetime.now(UTC).isoformat(timespec="seconds"),
            cluster="",
            members={},
            machine={"machine": machine.__name__, "commands": {}},
        )
        with copy.open("rb") as file, BackupWriter(backup) as writer:
            for data in encode_backup(info, iter(partial(file.read, _READ_BYTES), b"")):
                writer.write(data)
            writer.finish()
    if problems:
        warnings.warn(f"{source} was imported.{problems}", stacklevel=2)


def _copy(source: Path, copy: Path, settings: SessionSettings) -> str:
    """Write the content of ``source`` to ``copy``; return a warning about what it lacks, or ""."""
    path = source
    if source.name.lower().endswith(".gz"):
        path = copy.with_name("decompressed")
        with gzip.open(source) as compressed, path.open("wb") as decompressed:
            shutil.copyfileobj(compressed, decompressed)
    with closing(settings.connect(copy)) as target:
        target.execute("PRAGMA synchronous = OFF")
        is_database = _load_file(path, target, copy.with_name("crashed"))
        rollback_line = 0 if is_database else _load_dump(source, path, target)
        is_empty = not target.execute("SELECT 1 FROM sqlite_master LIMIT 1").fetchall()
    if rollback_line and is_empty:
        raise StorageError(
            f"cannot import {source}: ROLLBACK in line {rollback_line} discards all its tables. "
            "`sqlite3` ends a dump in this way if the database is damaged: try its command .recover"
        )
    if rollback_line:
        return f" ROLLBACK in line {rollback_line} has discarded a transaction."
    return " It has no tables, so the group will start with an empty database." if is_empty else ""


def _load_file(path: Path, target: sqlite3.Connection, crashed: Path) -> bool:
    """Copy an SQLite file; return False for any other file.

    Only SQLite may open a database: closing it otherwise would release this process's locks on it.
    """
    try:
        _read_file(f"{path.resolve().as_uri()}?mode=ro", target)
    except sqlite3.Error as error:
        if code_of(error) == sqlite3.SQLITE_NOTADB:
            return False
        if code_of(error) != sqlite3.SQLITE_READONLY_ROLLBACK:
            if not (path.is_file() and os.access(path, os.R_OK)):
                path.open("rb").close()  # raises the system's error, which SQLite hides
            raise
        # A program has crashed within a transaction, which SQLite rolls back in a copy.
        for suffix in "", "-journal":
            shutil.copyfile(f"{path.resolve()}{suffix}", f"{crashed}{suffix}")
        _read_file(crashed.resolve().as_uri(), target)
    return True


def _read_file(uri: str, target: sqlite3.Connection) -> None:
    with closing(sqlite3.Connection(uri, uri=True)) as original:
        original.execute("PRAGMA schema_version")
        original.backup(target)


def _load_dump(source: Path, path: Path, target: sqlite3.Connection) -> int:
    """Run the dump in ``path``; return the line of the last ROLLBACK of a transaction, or 0."""
    target.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)
    sql, first, rollback_line, scanner = "", 0, 0, Scanner()
    with path.open("rb") as file:
        for number, line in enumerate(chain(decoded_lines(file), ["\n;"]), 1):
            for piece, may_end in scanner.pieces(line):
                if not first and not piece.isspace():
                    first = number
                sql += piece
                if not (may_end and sqlite3.complete_statement(sql)):
                    continue
                try:
                    target.execute(sql).fetchall()
                except sqlite3.Error as error:
                    raise StorageError(f"cannot import {source}, line {first}: {error}") from error
                if not target.in_transaction and first_word(sql) == "rollback":
                    rollback_line = first
                sql, first = "", 0
    if sql or target.in_transaction:
        raise StorageError(f"{source} is incomplete: it ends within a statement or a transaction")
    return rollback_line


def _prepare(
    source: Path, path: Path, machine: type[SqliteMachine], schema_version: int | None
) -> str:
    """Check the file and record the migrations; return a text about what will fail, or ""."""
    settings, count = SessionSettings(machine), len(machine.migrations)
    with closing(Writer(path, settings)) as writer:
        problems = "".join(f"\n- {problem}" for problem in find_problems(writer))
        if problems:
            problems = (
                f" Change these parts of its schema, or define what they lack in "
                f"{machine.__name__}.define_functions:{problems}"
            )
        try:
            # An index that does not match its table would make later writes fail.
            with closing(settings.connect(path)) as connection:
                (verdict,) = connection.execute("PRAGMA integrity_check(1)").fetchone()
            if verdict != "ok":
                advice = ". Run REINDEX on it" if "index" in verdict else ""
                raise StorageError(f"{source} is damaged: {verdict}{advice}.{problems}")
            guards.update_guards(writer.run, set())
            guards.check_sequences(writer.run)
        except sqlite3.Error as error:
            raise StorageError(f"cannot import {source}: {error}.{problems}") from error
        if schema_version is None and (not count or tables.read_migrations(writer.run)):
            pass
        elif schema_version is None or not 0 <= schema_version <= count:
            raise ValueError(
                f"schema_version must say how many migrations of {machine.__name__} the file "
                f"already reflects: 0 to {count}"
            )
        else:
            writer.run(f"DELETE FROM {tables.MIGRATIONS}")
            for script in machine.migrations[:schema_version]:
                tables.add_migration(writer.run, script)
        writer.run("PRAGMA main.wal_checkpoint(TRUNCATE)")
    return problems


def export_database(
    backup: Path | str,
    target: Path | str,
    name: str | None = None,
    *,
    machine: type[SqliteMachine] = Database,
    as_sql: bool = False,
) -> None:
    """Extract the database from a backup as an ordinary SQLite file.

    The file contains no remnants of deleted rows.

    Args:
        backup: a file from ``Replica.backup``.
        target: the file to create.
        name: the name of the machine, if the group has several databases.
        machine: the state machine's class. It is needed if the schema uses functions or collations
            that the class defines.
        as_sql: write an SQL dump instead of a database file.

    Raises:
        StorageError: the backup is damaged or has no such database, or the target exists.
    """
    target = Path(target)
    with _work_file(target) as copy, open_backup(backup) as reader:
        names = []
        for found, chunks in machine_states(reader.chunks()):
            if (first := next(chunks, b"")).startswith(MAGIC):
                names.append(found)
                if name is None or found in (name, ""):
                    with copy.open("wb") as file:
                        file.writelines(chain([first], chunks))
        if not names:
            raise StorageError(f"{backup} contains no SQLite database")
        if not copy.exists() or (name is None and len(names) > 1):
            raise StorageError(f"name one of the databases in {backup}: {', '.join(names)}")
        result = copy.with_name("result")
        with closing(SessionSettings(machine).connect(copy)) as connection:
            connection.execute("PRAGMA journal_mode = DELETE")
            connection.execute("PRAGMA secure_delete = ON")
            connection.execute(f"DROP TABLE {tables.BATCHES}")
            if not connection.execute(f"SELECT 1 FROM {tables.MIGRATIONS}").fetchall():
                connection.execute(f"DROP TABLE {tables.MIGRATIONS}")
            if as_sql:
                with result.open("w", encoding="utf-8", newline="") as text:
                    statements = dump(lambda sql: connection.execute(sql).fetchall())
                    text.writelines(f"{sql}\n" for sql in statements)
            elif not _compact(connection, result):
                _erase_free_pages(connection)
                result = copy
        with result.open("rb+") as exported:
            sync_file(exported.fileno())
        result.chmod(0o600)
        result.rename(target)
        sync_directory(target.parent)


def _compact(connection: sqlite3.Connection, result: Path) -> bool:
    """Write a copy without free pages; return False if an index needs a missing function."""
    try:
        connection.execute("VACUUM INTO ?", [str(result)])  # unlike VACUUM, it keeps all rowids
    except sqlite3.Error as error:
        if not is_statement_error(error):
            raise
        return False
    return True


def _erase_free_pages(connection: sqlite3.Connection) -> None:
    """Fill the free pages with a table, and drop it with ``secure_delete``."""
    connection.execute("BEGIN")
    connection.execute(f"CREATE TABLE {tables.BATCHES} (zeros)")
    while pages := connection.execute("PRAGMA freelist_count").fetchone()[0]:
        size = min(pages * 512, _READ_BYTES)
        connection.execute(f"INSERT INTO {tables.BATCHES} VALUES (zeroblob({size}))")
    connection.execute(f"DROP TABLE {tables.BATCHES}")
    connection.execute("COMMIT")


@contextmanager
def _work_file(result: Path) -> Iterator[Path]:
    """Yield a temporary path on the file system of a result that must not exist yet."""
    if os.path.lexists(result):
        raise StorageError(f"{result} exists: remove it, or choose another name")
    with (
        storage_errors(result),
        tempfile.TemporaryDirectory(".part", result.name, result.parent) as directory,
    ):
        yield Path(directory) / "database"
