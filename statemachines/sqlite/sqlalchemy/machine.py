"""A database with the SQL functions that SQLAlchemy adds to SQLite."""

from __future__ import annotations

import math
import re

from statemachines.sqlite import Database, Functions


def _regexp(pattern: str | None, text: str | None) -> bool | None:
    if pattern is None or text is None:
        return None
    return re.search(pattern, text) is not None


def _floor(number: float | None) -> int | None:
    return None if number is None else math.floor(number)


class SqlalchemyDatabase(Database):
    """A ``Database`` with the additional SQL functions that SQLAlchemy expects.

    It defines ``REGEXP`` for ``regexp_match``, and ``floor`` for the ``//`` operator.
    """

    @classmethod
    def define_functions(cls, functions: Functions) -> None:
        super().define_functions(functions)
        functions.create_function("regexp", 2, _regexp, deterministic=True)
        functions.create_function("floor", 1, _floor, deterministic=True)
