"""Tracks the active version of a ``MethodMachine``, and runs the migrations to later versions.

The *declared* version is the one in the class. The *active* version is the one that the state has.
It changes through a logged command, the *activation*, so all members migrate at the same index.

A class with ``version=3`` gets the commands ``activate_version_2`` and ``activate_version_3``. The
group logs a command only if every member has it, so an activation waits for the end of a rolling
restart. The scripts of a SQL machine are commands of the same kind.

An activation carries a *fingerprint*, a hash of the migration's code. A member whose migration
differs can then tell that it might not get the same result as the others.
"""

from __future__ import annotations

import contextlib
import inspect
import re
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, cast

from consensus.codec.state.idle_rows import IdleRows
from consensus.codec.table.mapping import encoded_rows
from consensus.errors import (
    InvalidCommand,
    Refused,
    SnapshotFailed,
    StorageError,
    UncertainError,
    UniqueViolation,
)
from consensus.machines.adapter import adapter_of
from consensus.machines.commands.migrations import Migration, migrations_of
from consensus.machines.commands.prepared import PreparedCommand, needs_thread, prepare_steps
from consensus.machines.commands.row_migrations import (
    FailedRow,
    RowMigration,
    RowMigrationError,
    failed_row,
    failed_table,
    fingerprint_of_rows,
    migrate_tables,
    tables_of,
)
from consensus.machines.outcomes.exceptions import Origin, origin_of
from consensus.machines.outcomes.large import thread_steps
from consensus.machines.outcomes.tracebacks import announce_failure, last_own_line
from consensus.machines.running import RUNNING
from consensus.machines.signatures.encoding import Call, decode_call
from consensus.machines.source.code import calls_id
from consensus.machines.source.fingerprints import fingerprint, has_changed
from consensus.problems import Code, Problem, advised
from consensus.runtime import fast_paths
from consensus.runtime.behaviours import ROW_MIGRATIONS_WITHOUT_COPY, UNIQUE_CONSTRAINTS
from consensus.runtime.logerrors import without_program_messages
from consensus.runtime.logs import get_logger
from consensus.statemachine import Steps
from consensus.types import Entry, MachineVersion

log = get_logger("consensus.methods")

PREFIX: Final = "activate_version_"
_NEW: Final = "new"
"""Replaces the fingerprint of a migration in the first command of a new machine."""
_NO_MIGRATION: Final = "source:none"
_ACTIVATION: Final = re.compile(rb'"method":"activate_version_\d+"\}\Z')


def is_activation(command: bytes) -> bool:
    """Return whether a logged call activates a version."""
    return _ACTIVATION.search(command[-40:]) is not None


def is_migration(command: bytes) -> bool:
    """Return whether a logged call migrates existing state, unlike a new machine's activation."""
    return is_activation(command) and f'"code":"{_NEW}"'.encode() not in command


class MigrationChanged(UncertainError):
    """The migration in this program differs from the one with which the version was activated."""


class _Unstorable(Exception):
    """A migration has left a state that cannot be kept. The message quotes no values."""


@contextlib.contextmanager
def logged_migration(machine: str, version: int) -> Iterator[None]:
    """Log the start and end of a migration, during which the member applies no other command."""
    log.info("a migration has started", machine=machine, version=version)
    began_s, outcome = time.monotonic(), "failed"
    try:
        yield
        outcome = "succeeded"
    finally:
        seconds = round(time.monotonic() - began_s, 3)
        log.info(
            "a migration has ended",
            machine=machine,
            version=version,
            outcome=outcome,
            seconds=seconds,
        )


def _run_atomically(machine: Any, migration: Migration) -> None:
    """Run a migration, and undo it if it raises or leaves a state that cannot be serialized.

    The activation is deliberately not marked ``atomic``, which would copy the state before the
    command runs. The copy for the undo is made here instead, so that a state that cannot be copied
    counts as a failed migration. Otherwise the members would propose the activation again and
    again.
    """
    adapter: Any = adapter_of(machine)
    if adapter.always_atomic:
        _run(machine, migration)
    elif _needs_copy(machine, migration):
        adapter.state.change_atomically(machine, _run, {"migration": migration})
    else:
        try:
            _run(machine, migration)
        except BaseException:
            if (running := RUNNING.get()) and running.tables:
                running.tables.undo()
            raise


def _needs_copy(machine: Any, migration: Migration) -> bool:
    """Return whether the state must be copied before a migration, so that it can be undone.

    A row migration needs no copy, because it changes only tables, which can undo their own changes.
    But Raftyard copied the state for every migration before release 0.10, so that continues until
    the group has activated 0.10. Any other migration always needs a copy.
    """
    release = machine._raftyard_adapter.time.release
    return isinstance(migration, str) or not ROW_MIGRATIONS_WITHOUT_COPY.applies_in(release)


def _run(machine: Any, migration: Migration) -> None:
    """Run a migration; raise ``_Unstorable`` if its result is unserializable or has duplicates."""
    adapter: Any = adapter_of(machine)
    if isinstance(migration, str):
        with adapter.versions.closing_idle_rows():
            getattr(machine, migration)()
    else:
        migrate_tables(machine, migration)
    adapter.state.close_rows()
    running = RUNNING.get()
    is_last = not adapter.versions.pending()  # a later migration may still remove duplicates
    if running and is_last and UNIQUE_CONSTRAINTS.applies_in(adapter.time.release):
        with checking_constraints():
            adapter.unique.check_migration(running, machine)
    if not isinstance(migration, str) and adapter.stores_attributes:
        return  # only rows have changed, and their conversion has checked them
    try:
        adapter.storage.check_completely()
    except (SnapshotFailed, TypeError) as error:  # the latter at the beginning of a state
        reason = without_program_messages(error)
        raise _Unstorable(f"a state that cannot be stored ({reason})") from None


@contextlib.contextmanager
def checking_constraints() -> Iterator[None]:
    """Turn the error of a unique constraint into one that ``describe_failure`` can quote."""
    try:
        yield
    except (UniqueViolation, TypeError) as error:
        reason = error if isinstance(error, UniqueViolation) else without_program_messages(error)
        raise _Unstorable(f"a violated constraint ({reason})") from None


def describe_failure(error: BaseException, machine: type, version: int) -> str:
    """Return why the migration to a version has failed, without quoting any data."""
    if isinstance(error, _Unstorable | RowMigrationError):
        cause = str(error)
    else:
        cause = f"{type(error).__name__} at {last_own_line(error, machine)}"
    subject = failed_table(error) or machine.__name__
    return f"the migration of {subject} to version {version} has failed with {cause}"


class Versions:
    """The versions of one machine of the class ``kind``.

    On a machine that is not attached to a node, as in a unit test, the declared version is active.
    """

    def __init__(self, kind: Any) -> None:
        options = kind._raftyard_options
        self._kind = kind
        self.declared: int = options.version
        self.oldest: int = options.oldest_version
        self.is_automatic: bool = options.auto_activate
        self.active: int = self.declared
        self._migrations = migrations_of(kind) if self.declared > 1 else {}
        self.is_migrating = False
        self.has_migrated = False
        """Whether a migration has changed the state with which the member started."""
        self._first_index = 0
        """The index of the machine's first command. Only that one can initialize a new machine."""
        self._failure = 0, ""
        """The version whose migration has failed since startup, and why."""
        self.failed_row: FailedRow | None = None
        """Where that migration has failed, if it is a row migration."""
        self.attempted: Callable[[], None] = lambda: None
        """Called after each attempt to activate a version, in the thread of the commands."""
        self.may_leave_loop = False
        """Whether a long migration may move to another thread, so that heartbeats continue."""
        self._prepared: PreparedCommand | None = None
        self._idle_rows: IdleRows | None = None

    @property
    def closed_rows(self) -> int:
        """How many rows the running migration has finished with. Any thread can read this."""
        idle_rows = self._idle_rows
        return idle_rows.closed if idle_rows else sum(it.converted for it in self._row_migrations())

    def pending(self) -> list[Migration]:
        """Return the migrations after the active version, in their order."""
        return [each for version, each in sorted(self._migrations.items()) if version > self.active]

    def forget_prepared_rows(self) -> None:
        """Free the rows that were converted for versions which a received state already has."""
        for migration in self._row_migrations():
            if migration.version <= self.active:
                migration.forget()

    def _row_migrations(self) -> list[RowMigration]:
        return [it for each in self._migrations.values() if isinstance(each, list) for it in each]

    @contextlib.contextmanager
    def closing_idle_rows(self) -> Iterator[None]:
        """During the block, encode and free the table rows that the migration no longer refers to.

        Otherwise a migration that visits every row would hold the whole table as objects.
        """
        running = RUNNING.get()
        may_close = fast_paths.USES_INTERNALS and not calls_id(self._kind)
        self._idle_rows = IdleRows(running) if running and may_close else None
        try:
            with self._idle_rows.closing() if self._idle_rows else contextlib.nullcontext():
                yield
        finally:
            self._idle_rows = None

    def status(self) -> MachineVersion:
        return MachineVersion(self.active, self.declared)

    def pending_command(self, *, is_new: bool, on_request: bool = False) -> bytes | None:
        """Return the command that activates the next version, if it is due.

        Args:
            is_new: the machine has applied no command.
            on_request: an operator has asked for it.
        """
        version = self.declared if is_new else self.active + 1
        is_due = is_new or (self.is_automatic and self._failure[0] != version)
        if self.active >= self.declared or not (is_due or on_request):
            return None
        arguments = {"code": _NEW if is_new else self.code(version)}
        return Call(f"{PREFIX}{version}", arguments, checked=True).encode(None)

    def code(self, version: int) -> str:
        """Return the fingerprint of the migration to ``version``."""
        migration = self._migrations.get(version)
        if isinstance(migration, list):
            return fingerprint_of_rows(migration)
        return fingerprint(self._kind, migration) if migration else _NO_MIGRATION

    def begin(self, first: Entry) -> None:
        """Note the first command of the machine; raise ``StorageError`` if it is too old."""
        self._first_index = first.index
        if is_migration(first.command) or not is_activation(first.command):
            self.check(self.active)

    def check(self, version: int) -> None:
        """Raise ``StorageError`` unless this release can use the data of ``version``."""
        name = self._kind.__name__
        if version > self.declared:
            raise StorageError(missing_version(name, version))
        if version < self.oldest:
            raise StorageError(
                f"the data are of version {version} of {name}, and this release needs at least "
                f"version {self.oldest}. First run a release that can migrate them, and stop it "
                "cleanly"
            )

    def preparation(self, machine: Any) -> Callable[[Entry], Steps[None]] | None:
        """Return a hook that runs a migration ahead of its log entry; None if none can be due."""
        if self.may_leave_loop and self.active < self.declared:
            return partial(self._prepare_steps, machine)
        return None

    def _prepare_steps(self, machine: Any, entry: Entry) -> Steps[None]:
        """If ``entry`` is the next activation and the state is large, migrate in another thread.

        This generator runs just before the entry is applied, and yields while it waits for the
        thread, so that the event loop stays responsive. It leaves the machine's state unchanged:
        ``activate`` installs the result when the entry is applied.
        """
        version = self.active + 1
        if version not in self._migrations or not self._activates(entry.command, version):
            return
        if not needs_thread(machine):
            return
        if _needs_copy(machine, self._migrations[version]):
            migrate = partial(self._migrate_copy, version)
            self._prepared = yield from prepare_steps(machine, entry, migrate)
        else:
            self._prepared = yield from self._conversion_steps(machine, version, entry.index)

    def _conversion_steps(
        self, machine: Any, version: int, index: int
    ) -> Steps[PreparedCommand | None]:
        """Run a version's row migrations in another thread, without changing the tables yet.

        This generator yields while it waits for the thread. It returns the outcome for the
        activation at ``index``: a function that installs the converted rows, or the migration's
        exception. It returns None if the tables cannot be read; the activation then gets the same
        error, and reports it.
        """
        migrations = cast(list[RowMigration], self._migrations[version])
        release = machine._raftyard_adapter.time.release
        try:
            tables = zip(migrations, tables_of(machine, migrations), strict=True)
            contents = [(each, encoded_rows(table, each.codec)) for each, table in tables]
        except Exception:  # the command gets the same error, and reports it
            return None

        def convert() -> PreparedCommand:
            try:
                with logged_migration(self._kind.__name__, version):
                    for migration, rows in contents:
                        migration.convert(rows, release)
            except BaseException as error:
                for migration in migrations:
                    migration.forget()
                return PreparedCommand(index, error, [])
            return PreparedCommand(index, partial(_run_atomically, migration=migrations), [])

        return (yield from thread_steps(convert))

    def _activates(self, command: bytes, version: int) -> bool:
        """Return whether a command activates ``version``, with this program's migration code."""
        if not is_migration(command):
            return False
        try:
            call = decode_call(command)
        except InvalidCommand:
            return False
        code = call.arguments.get("code")
        is_next = call.method == f"{PREFIX}{version}"
        return is_next and type(code) is str and not has_changed(code, self.code(version))

    def _migrate_copy(self, version: int, copy: Any) -> None:
        versions = copy._raftyard_adapter.versions
        versions.active, versions.is_migrating = version, True
        with logged_migration(self._kind.__name__, version):
            _run(copy, self._migrations[version])

    def activate(
        self, machine: Any, version: int, code: str, index: int, reset: Callable[[], None]
    ) -> int:
        """Apply the activation at ``index``, and return the version that is active afterwards.

        Several members may have proposed the same activation, so any but the next version's is
        ignored. ``code`` is the logged fingerprint, or "new" if the activation initializes a new
        machine, for which ``reset`` restores the initial state.
        """
        prepared, self._prepared = self._prepared, None
        if prepared and prepared.index != index:
            prepared = None
        if index == self._first_index and code == _NEW:
            self.check(version)
            reset()  # a snapshot may have held the initial state of an earlier release
            self.active = max(self.active, version)
            self.attempted()
        elif version == self.active + 1 and code == _NO_MIGRATION and self._is_wrapped(version):
            self.active = version  # release 0.8.0 overlooked it, and its log keeps that meaning
            self.attempted()
        elif version == self.active + 1 and code != _NEW:
            if has_changed(code, self.code(version)):
                # Only members that have run the logged code know whether it succeeded.
                raise MigrationChanged(f"the migration to version {version} has changed")
            self._migrate(machine, version, prepared)
        return self.active

    def _is_wrapped(self, version: int) -> bool:
        """Return whether the migration to ``version`` is an object other than a plain function.

        A decorator can have that effect. The result is False for a row migration, or if there is
        none.
        """
        name = self._migrations.get(version)
        if not isinstance(name, str):
            return False
        return not inspect.isfunction(inspect.getattr_static(self._kind, name))

    def _migrate(self, machine: Any, version: int, prepared: PreparedCommand | None) -> None:
        self.is_migrating = True  # first, because the event loop reads both without a lock
        self.active = version
        try:
            if prepared:
                prepared.complete(machine)
                self.has_migrated = True
            elif migration := self._migrations.get(version):
                with logged_migration(self._kind.__name__, version):
                    _run_atomically(machine, migration)
                self.has_migrated = True
        except BaseException as error:
            self.active = version - 1
            self._failure = version, describe_failure(error, self._kind, version)
            self.failed_row = failed_row(error)
            log.error("a migration has failed", version=version, exc_info=error)
            ordinary = cast(Any, adapter_of(machine)).ordinary_errors
            if (
                isinstance(error, Exception)
                and origin_of(error, self._kind, ordinary) is Origin.COMMAND
            ):
                details = error.__cause__ if isinstance(error, RowMigrationError) else None
                announce_failure(details or error)
                raise Refused(self.problem()) from None  # also with halt_on_error
            raise
        finally:
            self.is_migrating = False
            self.attempted()

    def problem(self) -> Problem | None:
        """Return why the next version cannot be activated."""
        version, cause = self._failure
        if version != self.active + 1:
            return None
        return advised(
            Code.MIGRATION_FAILED,
            cause,
            remedy=f"It has changed nothing, and version {self.active} stays active. Correct the "
            "migration and deploy it, or correct the data and run `raftyard activate`",
        )


def missing_version(machine: str, version: int | str) -> str:
    """Return why a release of a machine cannot use the data of its group."""
    return (
        f"the group has activated version {version} of {machine}, which this release does not "
        "have. The data are intact: use the newer release. To roll back, keep its version and "
        "migrations, and revert only its behaviour. To convert values, append a new migration"
    )
