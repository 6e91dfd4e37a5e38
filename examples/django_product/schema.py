"""Runs the migrations once, and prevents older releases from using the migrated data."""

import re
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from django.conf import settings
from django.core.management import call_command
from django.db import DatabaseError, connection, transaction
from django.db.migrations.executor import MigrationExecutor
from django.http import HttpRequest, HttpResponse

from consensus import Replica

NOT_A_WRITE = re.compile(
    r"(\s|--[^\n]*|/\*.*?\*/)*+"  # comments
    r"(SELECT|VALUES|EXPLAIN|PRAGMA|BEGIN|SAVEPOINT|RELEASE|ROLLBACK"
    r"|WITH(?!.*\b(INTO|UPDATE|DELETE)\b))\b",
    re.IGNORECASE | re.DOTALL,
)
View = Callable[[HttpRequest], HttpResponse]


class WrongSchema(DatabaseError): ...


def check_version() -> int:
    """Return the database's schema version, unless a newer release has migrated it."""
    with connection.cursor() as cursor:
        (stored,) = cursor.execute("PRAGMA user_version").fetchone()
    if stored > settings.SCHEMA_VERSION:
        raise WrongSchema(f"The database has schema version {stored}. Upgrade this server.")
    return stored


def migrate(replica: Replica, backups: Path) -> None:
    connection.close()
    connection.settings_dict["OPTIONS"].update(
        transaction_mode="IMMEDIATE", timeout=600, lease_s=settings.MIGRATION_LEASE_S
    )
    # The transaction is the lock. A plan that was made before it began could already be applied.
    # Django needs foreign keys off to rebuild a table, and cannot turn them off in a transaction.
    with connection.constraint_checks_disabled(), transaction.atomic():
        stored = check_version()
        if stored < settings.SCHEMA_VERSION:
            backups.mkdir(exist_ok=True)
            replica.backup(backups / f"schema-{stored}-{time.time_ns()}.backup")
            call_command("migrate", interactive=False)
            with connection.cursor() as cursor:
                cursor.execute(f"PRAGMA user_version = {settings.SCHEMA_VERSION:d}")
        executor = MigrationExecutor(connection)
        if executor.migration_plan(executor.loader.graph.leaf_nodes()):
            raise WrongSchema("This release has new migrations. Increase its SCHEMA_VERSION.")
    connection.close()


def checked_write(execute: Callable[..., Any], sql: str, *arguments: Any) -> Any:
    if NOT_A_WRITE.match(sql):
        return execute(sql, *arguments)
    with transaction.atomic(savepoint=False):  # no migration can commit between check and write
        check_version()
        return execute(sql, *arguments)


def guard_writes(connection: Any, **_: Any) -> None:
    if checked_write not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, checked_write)


def middleware(get_response: View) -> View:
    def respond(request: HttpRequest) -> HttpResponse:
        try:
            check_version()
        except DatabaseError as error:  # the view has not run, so a retry is safe
            return HttpResponse(str(error), status=503)
        return get_response(request)

    return respond
