"""Accounts in a replicated SQLite database.

``python -m examples.bank`` runs three members in this process, and
``raftyard serve examples.bank:Bank`` runs one as a server.
"""

import signal
import sqlite3
import sys
import tempfile
from contextlib import closing

from consensus import command, context, query
from statemachines.sqlite import SqliteMachine, export_database


class Bank(SqliteMachine):
    migrations = (
        "CREATE TABLE accounts (name TEXT PRIMARY KEY, balance INTEGER CHECK (balance >= 0))",
        """CREATE TABLE transfers (
               source REFERENCES accounts, target REFERENCES accounts, amount CHECK (amount > 0),
               reference TEXT, at DEFAULT CURRENT_TIMESTAMP)""",
    )

    @command
    def open(self, name: str, balance: int) -> None:
        self.db.execute("INSERT INTO accounts VALUES (?, ?)", (name, balance))

    @command
    def transfer(self, source: str, target: str, amount: int, reference: str = "") -> int | None:
        """Move money and return the number of the transfer. An error undoes all statements."""
        add = "UPDATE accounts SET balance = balance + ? WHERE name = ?"
        self.db.execute(add, (amount, target))
        self.db.execute(add, (-amount, source))
        context.emit((source, target, amount))
        return self.db.execute(
            "INSERT INTO transfers (source, target, amount, reference) VALUES (?, ?, ?, ?)",
            (source, target, amount, reference),
        ).lastrowid

    @query
    def balances(self) -> dict[str, int]:
        return dict(self.db.execute("SELECT name, balance FROM accounts ORDER BY name"))


def main() -> None:
    from consensus.testing import ReplicaGroup

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with ReplicaGroup(Bank) as group, tempfile.TemporaryDirectory() as directory:
        bank = group.proxy(Bank, member="a")
        bank.open("ann", 100)
        bank.open("bob", 0)
        bank.transfer("ann", "bob", 30)
        try:
            bank.transfer("ann", "bob", 500)
        except sqlite3.IntegrityError as error:
            print("rolled back:", error)
        print("on another member:", group.proxy(Bank, member="b").balances())

        group.replicas["c"].backup(f"{directory}/bank.backup")
        export_database(f"{directory}/bank.backup", f"{directory}/bank.sqlite")
        with closing(sqlite3.connect(f"{directory}/bank.sqlite")) as file:
            print("in the exported file:", file.execute("SELECT * FROM transfers").fetchall())


if __name__ == "__main__":
    main()
