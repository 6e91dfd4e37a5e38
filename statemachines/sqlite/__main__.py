"""Converts between SQLite files and backups of a group."""

from __future__ import annotations

import argparse

from consensus.errors import StorageError
from statemachines.sqlite.transfer import export_database, import_database


def main() -> None:
    parser = argparse.ArgumentParser("python -m statemachines.sqlite", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    importing = commands.add_parser("import", help="write a backup for statemachines:Database")
    importing.add_argument("database")
    importing.add_argument("backup")
    exporting = commands.add_parser("export", help="write the database in a backup")
    exporting.add_argument("backup")
    exporting.add_argument("database")
    exporting.add_argument("--name", help="of the machine, if the group has several databases")
    options = parser.parse_args()
    try:
        if options.command == "import":
            import_database(options.database, options.backup)
        else:
            export_database(options.backup, options.database, options.name)
    except StorageError as error:
        parser.exit(1, f"Error: {error}\n")


if __name__ == "__main__":
    main()
