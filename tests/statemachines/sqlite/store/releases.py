"""Releases of a database that differ in their migration scripts."""

from consensus import command
from statemachines.sqlite import Database


def release(*scripts, **settings):
    def mark(self):
        self.db.execute("UPDATE t SET b = 1")

    new = {"mark": command(mark)} if len(scripts) > 1 else {}
    return type("Shop", (Database,), {"migrations": scripts, **new, **settings})()
