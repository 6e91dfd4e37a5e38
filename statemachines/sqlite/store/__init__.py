"""A member's database: its files, its connections, and the rules that keep all members equal.

``directory`` has the files of a machine, and ``store`` one open file. ``writer`` is the connection
of commands, which ``batches`` shares with one open transaction. ``scopes`` gives each call its
``connection``, which is ``self.db``.

The exports are loaded on first use, so that a client can import a machine's class without them.
"""

from typing import TYPE_CHECKING

from consensus.runtime.exports import export_lazily

if TYPE_CHECKING:
    from statemachines.sqlite.store.browsing import tables_of
    from statemachines.sqlite.store.directory import Directory, remove_with, temporary_path
    from statemachines.sqlite.store.errors import is_statement_error
    from statemachines.sqlite.store.hashing import combined
    from statemachines.sqlite.store.leases import changed_turns
    from statemachines.sqlite.store.migrations import Migrations, command_name
    from statemachines.sqlite.store.scopes import CURRENT, CommandScope, QueryScope
    from statemachines.sqlite.store.scripts import Scripts
    from statemachines.sqlite.store.session import SessionSettings

__all__ = [
    "CURRENT",
    "CommandScope",
    "Directory",
    "Migrations",
    "QueryScope",
    "Scripts",
    "SessionSettings",
    "changed_turns",
    "combined",
    "command_name",
    "is_statement_error",
    "remove_with",
    "tables_of",
    "temporary_path",
]

export_lazily(__name__)
