"""Releases of a SQL machine with different scripts."""

from consensus import command, query
from statemachines import SqliteMachine

CREATE = "CREATE TABLE mails (address)"
EDITED = "CREATE TABLE mails (address, name)"


def mails(*scripts, **options):
    class Mails(SqliteMachine, **options):
        migrations = scripts

        @command
        def add(self, address):
            self.db.execute("INSERT INTO mails VALUES (?)", [address])

        @query
        def addresses(self):
            return self.db.execute("SELECT address FROM mails").fetchall()

    return Mails
