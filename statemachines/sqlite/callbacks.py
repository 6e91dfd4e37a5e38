"""Reports the exceptions of a machine's SQL functions, aggregates and collations.

``sqlite3`` replaces such an exception with ``SQLITE_ERROR``, which all members would get alike. But
the exception may be one of this host, such as a failed import.
"""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Final

Report = Callable[[BaseException, str], None]
"""Receives an exception and the name of its callback."""
Absorb = Callable[[BaseException, str], bool]
"""A ``Report`` that returns whether it has dealt with the exception."""

_AGGREGATE_METHODS: Final = ("step", "finalize", "value", "inverse")


def watched(function: Any, name: str, report: Report | None) -> Any:
    """Return a function that passes the exceptions of ``function`` to ``report``, if it is set."""
    if report is None or not callable(function):
        return function

    def call(*arguments: Any) -> Any:
        try:
            return function(*arguments)
        except BaseException as error:
            report(error, name)
            raise

    return call


def watched_collation(compare: Any, name: str, absorb: Absorb | None) -> Any:
    """Return a collation that calls two texts equal if ``absorb`` deals with its exception."""
    if absorb is None or not callable(compare):  # None removes a collation
        return compare

    def call(one: str, other: str) -> Any:
        try:
            return compare(one, other)
        except BaseException as error:
            if absorb(error, name):
                return 0
            raise

    return call


def watched_aggregate(kind: Any, name: str, report: Report | None) -> Any:
    """Return a factory of aggregates whose creation and methods are ``watched``."""
    if report is None or not callable(kind):
        return kind

    def create() -> SimpleNamespace:
        aggregate = kind()
        methods = [each for each in _AGGREGATE_METHODS if hasattr(aggregate, each)]
        return SimpleNamespace(
            **{each: watched(getattr(aggregate, each), name, report) for each in methods}
        )

    return watched(create, name, report)
