"""Schema migrations as commands.

Migration 3 is the command ``migrate_to_3``, with its script as the argument. The group logs no
command that some member lacks, so a migration waits for the end of a rolling upgrade, and the log
does not depend on later edits of the class.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from typing import Any

from consensus.errors import UncertainError
from consensus.plugins import encode_call, logged_migration
from consensus.problems import Code, Problem, advised
from statemachines.sqlite.store import tables
from statemachines.sqlite.store.connection import Connection
from statemachines.sqlite.store.scripts import Scripts, differs_visibly
from statemachines.sqlite.store.writer import Writer


def command_name(number: int) -> str:
    return f"migrate_to_{number}"


class Migrations:
    """The migrations of one machine. Methods take the scripts that its database has applied."""

    def __init__(self, machine: Any) -> None:
        self._machine = machine.__name__
        self._scripts: Sequence[str] = tuple(machine.migrations)
        self._commands = [
            encode_call(command_name(number), {"script": script}, checked=True)
            for number, script in enumerate(self._scripts, 1)
        ]
        self._failures: dict[int, str] = {}
        self.running: tuple[int, str] | None = None
        """The number and script of the migration in the open transaction."""

    def pending_commands(self, applied: Sequence[str]) -> list[bytes]:
        """Return the commands to propose. A failed migration is tried again after a restart."""
        return [] if len(applied) + 1 in self._failures else self._commands[len(applied) :]

    def apply(self, number: int, script: str, connection: Connection, writer: Writer) -> None:
        """Run a migration if it is the next one. Several members may have proposed it."""
        if connection.schema_version != number - 1:
            return
        self.running = number, script
        try:
            with logged_migration(self._machine, number):
                connection.executescript(script)
        except (sqlite3.Error, ValueError, UncertainError) as error:
            self.failed(error)
            raise
        with writer.storage_errors():
            tables.add_migration(writer.run, script)

    def failed(self, error: Exception) -> None:
        """Note the error of the running migration, unless the class has a corrected script."""
        if self.running and self.running in enumerate(self._scripts, 1):
            self._failures[self.running[0]] = str(error)

    def has_failed_with(self, error: Exception) -> bool:
        """Return whether SQLite has given this message for a migration."""
        return any(str(error) in failure for failure in self._failures.values())

    def why_pending(self, applied: Sequence[str]) -> str:
        """Return why the next migration has not been applied; "" if there is none."""
        number = len(applied) + 1
        if number > len(self._scripts):
            return ""
        if number in self._failures:
            return (
                f"migration {number} of {self._machine} failed and was rolled back: "
                f"{self._failures[number]}"
            )
        return f"migration {number} of {self._machine} is applied when all members have it"

    def problems(self, applied: Sequence[str]) -> Iterator[Problem]:
        if len(applied) + 1 in self._failures:
            yield advised(
                Code.MIGRATION_FAILED,
                self.why_pending(applied),
                remedy="Correct the data and restart, or deploy a corrected script",
            )
        scripts = Scripts(self._scripts)
        if missing := applied[len(self._scripts) :]:
            problem = advised(
                Code.MIGRATION_UNKNOWN,
                f"the database has {len(applied)} migrations, but this release of {self._machine} "
                f"has {len(self._scripts)}",
            )
            yield problem.as_warning() if all(map(scripts.only_adds, missing)) else problem
        for number, (old, new) in enumerate(zip(applied, self._scripts, strict=False), 1):
            if scripts.is_edited(old, new):
                problem = advised(
                    Code.MIGRATION_EDITED,
                    f"migration {number} of {self._machine} was edited after it was applied, which "
                    "has no effect",
                )
                # Release 0.9 accepts any edit of white space, so such a program must stay healthy.
                is_error = differs_visibly(old, new) and scripts.digest(old) != scripts.digest(new)
                yield problem if is_error else problem.as_warning()
