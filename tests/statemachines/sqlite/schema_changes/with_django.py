"""Runs cases in Django's schema editor, on both backends. Django's settings need a process."""

import sys
import tempfile
from contextlib import closing
from pathlib import Path

import django
from django.apps.registry import Apps
from django.conf import settings
from django.db import Error, connections, models

from consensus import Replica
from statemachines.sqlite import dbapi
from statemachines.sqlite.django import DjangoDatabase
from tests.statemachines.sqlite.schema_changes import cases


def rebuild(editor, table):
    """Let Django rebuild a table, to make a column NOT NULL."""
    fields = {
        "id": models.IntegerField(primary_key=True),
        "ref": models.IntegerField(null=True),
        "name": models.TextField(null=True),
        "Meta": type("Meta", (), {"db_table": table, "app_label": "shop", "apps": Apps()}),
    }
    model = type("Row", (models.Model,), {"__module__": __name__, **fields})
    required = models.TextField(default="")
    required.set_attributes_from_name("name")
    required.model = model
    editor.alter_field(model, model._meta.get_field("name"), required)


def migrate(alias, case):
    with closing(connections[alias]) as connection:
        with connection.schema_editor() as editor:
            if case.seed % 2:
                rebuild(editor, "t0")
            else:
                for step in case.steps:
                    editor.execute(step, None)
        assert connection.cursor().execute("PRAGMA foreign_keys").fetchall() == [(1,)]


def compare(case, directory):
    """Return whether the change has failed."""
    replica = Replica("127.0.0.1:1", engine="local")
    replica.replicate(DjangoDatabase())
    with (
        replica,
        closing(dbapi.connect(replica, foreign_keys=False)) as ours,
        closing(cases.plain_database(case, directory / "plain")) as theirs,
    ):
        with ours:
            ours.executescript(cases.as_script(case.setup))
        connections.settings["default"]["OPTIONS"] = {"target": replica}
        connections.settings["plain"]["NAME"] = str(directory / "plain")
        failures = []
        for alias in "default", "plain":
            failures.append(
                cases.fails(migrate, alias, case, errors=(Error, IndexError, TypeError))
            )
            del connections[alias]  # after a failed check, Django stays in its atomic block
        assert failures[0] == failures[1], case
        assert cases.content(ours) == cases.content(theirs), case
        assert not failures[0] or cases.content(ours) == cases.initial_content(case), case
    return failures[0]


if __name__ == "__main__":
    settings.configure(
        DATABASES={
            "default": {"ENGINE": "statemachines.sqlite.django", "NAME": "raftyard://replaced"},
            "plain": {"ENGINE": "django.db.backends.sqlite3"},
        }
    )
    django.setup()
    for seed in sys.argv[1:]:
        with tempfile.TemporaryDirectory() as name:
            print("failed" if compare(cases.Case(int(seed)), Path(name)) else "changed")
