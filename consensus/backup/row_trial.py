"""The trial of row migrations, which also converts the rows for the migration itself.

The content of a table is immutable, so this trial needs no copy of the machines. It covers each
machine's row migrations up to its first general migration, whose result is not known in advance.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from consensus.backup.migrated_rows import Contents, contents_of, wrong_row_types
from consensus.codec.table import unique
from consensus.codec.table.mapping import encoded_rows
from consensus.codec.table.rows import Rows
from consensus.deployment.switch.rules import TableDigests
from consensus.errors import SnapshotFailed, Stopped
from consensus.machines.commands.row_migrations import RowMigration, RowMigrationError, tables_of
from consensus.machines.commands.versions import checking_constraints, describe_failure
from consensus.machines.durable import durable_adapters
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.runtime.concurrency.threads import Flag
from consensus.runtime.logerrors import without_program_messages
from consensus.runtime.logs import get_logger
from consensus.runtime.releases import Release
from consensus.services.checks.outside import OutsideVariables
from consensus.statemachine import StateSnapshot, Steps, freeze, releasing

log = get_logger("consensus.hosting.trial")

_DIGEST_MASK: Final = 2**128 - 1


def _used_machines(router: Router) -> list[MethodAdapter]:
    """A machine that has applied no command starts at its declared version, without migrations."""
    adapters = router.with_methods.items()
    return [
        adapter for name, adapter in adapters if name in router.used or adapter.position().index
    ]


def migrating_machines(router: Router) -> list[MethodAdapter]:
    """Return the machines in memory that have a pending migration."""
    return [it for it in _used_machines(router) if it.versions.pending() and not it.is_durable]


def early_migrations(router: Router) -> Iterator[tuple[MethodAdapter, list[RowMigration]]]:
    """Yield the row migrations of each pending version that can be converted in advance."""
    for adapter in _used_machines(router):
        for migration in adapter.versions.pending():
            if isinstance(migration, str):
                break
            yield adapter, migration


def general_migrations(router: Router) -> list[str]:
    """Return the names of the pending migrations that are not row migrations."""
    return [
        f"{type(adapter.machine).__name__}.{migration}"
        for adapter in _used_machines(router)
        for migration in adapter.versions.pending()
        if isinstance(migration, str)
    ]


def migrates_only_rows(router: Router) -> bool:
    """Return whether a ``RowTrial`` covers everything that is pending."""
    stores = [adapter.store for adapter in durable_adapters(router.adapters).values()]
    if general_migrations(router) or any(it.setup_commands() or it.problems() for it in stores):
        return False
    adapters = [adapter for adapter, _ in early_migrations(router)]
    return bool(adapters) and all(adapter.stores_attributes for adapter in adapters)


class RowVariables:
    """Watches the module variables that the pending row migrations use."""

    def __init__(self, router: Router) -> None:
        self._watched = [
            (each, OutsideVariables(adapter.machine, [each.name], ()))
            for adapter in _used_machines(router)
            for migration in adapter.versions.pending()
            if not isinstance(migration, str)
            for each in migration
        ]

    def change(self) -> str:
        """Describe a variable that has changed; return "" if none has."""
        for migration, variables in self._watched:
            for variable in variables.newly_changed():
                return f"the row migration of {migration.table_name} changes {variable.label}"
        return ""


class RowTrial:
    """One trial: ``read_state`` runs between two batches, and then ``run`` in another thread.

    Both return why the trial has failed, or "".
    """

    def __init__(self, router: Router, release: Release) -> None:
        self._router = router
        self._release = release
        self._variables = RowVariables(router)
        self._migrations: list[tuple[RowMigration, int]] = []
        self._rows: dict[int, Rows] = {}
        """By the ``id`` of the table, which two versions may reach through different attributes."""
        self._snapshots: dict[MethodAdapter, StateSnapshot] = {}
        self._before: Contents = {}
        self.abandoned = Flag()
        """Ends ``run`` before the next row."""
        self.digests: list[TableDigests] = []

    def read_state(self) -> Steps[str]:
        """Take the content of the tables, and a snapshot of their machines."""
        self._migrations, self._rows, self._snapshots = [], {}, {}  # of an interrupted attempt
        self._before = contents_of(migrating_machines(self._router))
        for adapter, migrations in list(early_migrations(self._router)):
            try:
                tables = tables_of(adapter.machine, migrations)
                for migration, table in zip(migrations, tables, strict=True):
                    self._migrations.append((migration, id(table)))
                    self._rows[id(table)] = encoded_rows(table, migration.codec)
                if adapter.stores_attributes and adapter not in self._snapshots:
                    self._snapshots[adapter] = yield from freeze(adapter.trial_snapshot())
            except RowMigrationError as error:
                return describe_failure(error, migrations[0].kind, migrations[0].version)
            except (SnapshotFailed, TypeError) as error:
                return _unstorable(error)
        return ""

    def run(self) -> str:
        """Convert the rows. It blocks."""
        cause = self._check_snapshots() or self._convert() or self._variables.change()
        cause = cause or self._check_constraints()
        if cause and not self.abandoned:  # otherwise a later trial may be using the prepared rows
            for migration, _ in self._migrations:
                migration.forget()
        return cause

    def wrong_row_types(self) -> list[str]:
        """Check the classes of the rows, if ``run`` has done all pending migrations. It blocks."""
        after = {
            place: content._replace(rows=self._rows.get(content.table_id, content.rows))
            for place, content in self._before.items()
        }
        return list(wrong_row_types(self._before, after))

    def _check_snapshots(self) -> str:
        """Check the rest of the state. The conversion checks each row that it changes."""
        try:
            while self._snapshots:
                with releasing(self._snapshots.popitem()[1]) as snapshot:
                    deque(snapshot.chunks(), maxlen=0)
        except SnapshotFailed as error:
            return _unstorable(error)
        return ""

    def _convert(self) -> str:
        for migration, table in self._migrations:
            before = self._rows[table]
            try:
                after = migration.prepare(before, self._release, self._check_abandoned)
            except BaseException as error:  # even SystemExit must only fail the trial
                if not self.abandoned:
                    log.error("a migration has failed", version=migration.version, exc_info=error)
                return describe_failure(error, migration.kind, migration.version)
            self._rows[table] = after
            name = f"{migration.table_name} in version {migration.version}"
            self.digests.append((name, _digest(before), _digest(after)))
        return ""

    def _check_constraints(self) -> str:
        """Look for duplicates, unless a general migration follows, whose own trial does that."""
        for (adapter, name), content in self._before.items():
            pending = adapter.versions.pending()
            if any(isinstance(migration, str) for migration in pending) or not pending:
                continue
            rows = self._rows.get(content.table_id, content.rows)
            try:
                with checking_constraints():
                    for fields in adapter.unique.declared.get(name, ()):
                        unique.check_all_rows(rows, name, fields, adapter.table.codec.for_rows())
            except Exception as error:
                return describe_failure(error, type(adapter.machine), adapter.versions.declared)
        return ""

    def _check_abandoned(self) -> None:
        if self.abandoned:
            raise Stopped("the trial was abandoned")


def _digest(rows: Rows) -> str:
    return f"{rows.digest & _DIGEST_MASK:x}"


def _unstorable(error: Exception) -> str:
    return f"the state cannot be stored ({without_program_messages(error)})"
