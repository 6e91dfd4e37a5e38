"""Converts an SQLite file to a backup from which a group can start, and a backup to such a file."""

from __future__ import annotations

import os
import sqlite3
import tempfile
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
from statemachines.sqlite import guards, tables
from statemachines.sqlite.database import Database
from statemachines.sqlite.directory import MAGIC
from statemachines.sqlite.errors import storage_errors
from statemachines.sqlite.machine import SqliteMachine
from statemachines.sqlite.session import Settings, connect
from statemachines.sqlite.writer import Writer

_READ_BYTES = 1024 * 1024


def import_database(
    source: Path | str,
    backup: Path | str,
    machine: type[SqliteMachine] = Database,
    *,
    schema_version: int | None = None,
) -> None:
    """Write a backup of a group whose only machine has the content of an SQLite file.

    Args:
        source: the file. It is not changed, and may be in use.
        backup: the new file, for ``Replica(..., restore=backup)`` on every member.
        machine: the class that will use the database.
        schema_version: how many of the class's migrations the file already reflects. A file from
            ``export_database`` contains this number.

    Raises:
        StorageError: the file cannot be read or is damaged, or the backup exists.
        ValueError: ``schema_version`` is missing or too large.
    """
    source = Path(source)
    with _work_file(Path(backup)) as copy:
        with storage_errors(source):
            original = sqlite3.connect(f"{source.resolve().as_uri()}?mode=ro", uri=True)
            with closing(original), closing(connect(copy)) as target:
                target.execute("PRAGMA synchronous = OFF")
                original.backup(target)
                # This also finds indexes that need the application's functions or collations.
                # An index that does not match its table would stop all members at a later write.
                (verdict,) = target.execute("PRAGMA integrity_check(1)").fetchone()
            if verdict != "ok":
                advice = ". Run REINDEX on it" if "index" in verdict else ""
                raise StorageError(f"{source} is damaged: {verdict}{advice}")
            _prepare(copy, machine, schema_version)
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


def _prepare(path: Path, machine: type[SqliteMachine], schema_version: int | None) -> None:
    """Check the rows as those of a command would be checked, and record the migrations."""
    settings = Settings.of(machine)
    count = len(machine.migrations)
    with closing(Writer(path, settings)) as writer:
        guards.update_guards(writer.run, set())
        guards.check_sequences(writer.run)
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


def export_database(backup: Path | str, target: Path | str, name: str | None = None) -> None:
    """Write the database in a backup as an ordinary SQLite file.

    Args:
        backup: a file from ``Replica.backup``.
        target: the new file.
        name: the name of the machine, if the group has several databases.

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
                        file.flush()
                        sync_file(file.fileno())
        if not names:
            raise StorageError(f"{backup} contains no SQLite database")
        if not copy.exists() or (name is None and len(names) > 1):
            raise StorageError(f"name one of the databases in {backup}: {', '.join(names)}")
        with closing(connect(copy)) as connection:
            connection.execute("PRAGMA journal_mode = DELETE")
            connection.execute(f"DROP TABLE {tables.BATCHES}")
            if not connection.execute(f"SELECT 1 FROM {tables.MIGRATIONS}").fetchall():
                connection.execute(f"DROP TABLE {tables.MIGRATIONS}")
        copy.chmod(0o600)
        copy.rename(target)
        sync_directory(target.parent)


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
