"""Databases with migration scripts, and the calls that apply these."""

from statemachines.sqlite import Database


def shop(*scripts, **settings):
    return type("Shop", (Database,), {"migrations": scripts, **settings})


def migration(number, script):
    return f"migrate_to_{number}", {"script": script}
