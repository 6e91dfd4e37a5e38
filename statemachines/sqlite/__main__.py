"""Converts between SQLite files or SQL dumps and backups of a group."""

from __future__ import annotations

import argparse
import pkgutil
import sys
import warnings

from consensus.errors import ConfigError, StorageError
from statemachines.sqlite.database import Database
from statemachines.sqlite.machine import SqliteMachine
from statemachines.sqlite.transfer.backups import export_database, import_database


def _machine(name: str) -> type[SqliteMachine]:
    try:
        found = pkgutil.resolve_name(name)
    except (ImportError, AttributeError, ValueError) as error:
        raise argparse.ArgumentTypeError(f"cannot load {name}: {error}") from None
    if not (isinstance(found, type) and issubclass(found, SqliteMachine)):
        raise argparse.ArgumentTypeError(f"{name} is not a subclass of SqliteMachine")
    return found


def main() -> None:
    parser = argparse.ArgumentParser("python -m statemachines.sqlite", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    importing = commands.add_parser(
        "import", help="create a backup from which you can bootstrap a group"
    )
    importing.add_argument(
        "database",
        help="an SQLite file, or an SQL dump in UTF-8; may be compressed (.gz)",
    )
    importing.add_argument("backup")
    importing.add_argument(
        "--schema-version",
        type=int,
        help="number of the state machine's migrations that are already applied to the file",
    )
    exporting = commands.add_parser("export", help="extract the database from a backup")
    exporting.add_argument("backup")
    exporting.add_argument("database")
    exporting.add_argument(
        "--name", help="name of the state machine, if the group has several databases"
    )
    exporting.add_argument("--sql", action="store_true", help="write a dump, not an SQLite file")
    for command in importing, exporting:
        command.add_argument(
            "--machine",
            type=_machine,
            default=Database,
            metavar="MODULE:CLASS",
            help="the class that uses the database (default: statemachines:Database)",
        )
    options = parser.parse_args()
    try:
        with warnings.catch_warnings(record=True, action="always", category=UserWarning) as found:
            if options.command == "import":
                import_database(
                    options.database,
                    options.backup,
                    options.machine,
                    schema_version=options.schema_version,
                )
            else:
                export_database(
                    options.backup,
                    options.database,
                    options.name,
                    machine=options.machine,
                    as_sql=options.sql,
                )
    except (ConfigError, StorageError, ValueError) as error:
        parser.exit(1, f"Error: {error}\n")
    for warning in found:
        print(f"Warning: {warning.message}", file=sys.stderr)


if __name__ == "__main__":
    main()
