"""A database whose collation raises for a text that is not a number."""

import contextlib

from consensus import command
from statemachines.sqlite import Database


def number(text):
    try:
        return int(text)
    except ValueError:  # this also clears the collation's exception
        return text


class Numbers(Database):
    @classmethod
    def define_functions(cls, functions):
        functions.create_function("number", 1, number, deterministic=True)
        functions.create_collation("numbers", lambda one, other: int(one) - int(other))

    @command
    def attempt(self, sql):
        with contextlib.suppress(Exception):
            self.db.execute(sql)

    @command
    def inspect(self, sql):
        for (text,) in self.db.execute(sql):
            assert text != "x"
