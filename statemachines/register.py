"""A replicated value with compare-and-set."""

from __future__ import annotations

import json
from typing import Any, Final

from consensus import command, query
from statemachines.checks import check_value
from statemachines.rows import Rows, RowsMachine

VALUE_BYTES_MAX: Final = 128 * 1024
"""Largest value, in bytes of JSON."""


class Register(RowsMachine):
    """A single replicated JSON value with compare-and-set.

    ::

        register = replica.replicate(Register())
        with replica:
            register.write(value="blue")
            register.compare_and_set(expected="blue", value="green")
            register.read()  # {"value": "green", "version": 2}

    Guarantees: all operations are linearizable, and ``version`` increases by one with each change.
    The initial value is null, with version 0.
    """

    def reset(self) -> None:
        self._value = "null"
        self._version = 0

    @command
    def write(self, value: Any) -> dict[str, Any]:
        """Set the value, and return its new ``version``."""
        self._value = check_value("value", value, VALUE_BYTES_MAX)
        self._version += 1
        return {"version": self._version}

    @command
    def compare_and_set(self, expected: Any, value: Any) -> dict[str, Any]:
        """Set the value only if the current value equals ``expected``.

        The values are compared as JSON, so 1, 1.0 and true are all different.

        Returns:
            A dictionary with ``succeeded`` and the current ``value`` and ``version``.
        """
        old = check_value("expected", expected, VALUE_BYTES_MAX)
        new = check_value("value", value, VALUE_BYTES_MAX)
        succeeded = old == self._value
        if succeeded:
            self._value = new
            self._version += 1
        return {"succeeded": succeeded, **self.read()}

    @query
    def read(self) -> dict[str, Any]:
        """Return a dictionary with the current ``value`` and ``version``."""
        return {"value": json.loads(self._value), "version": self._version}

    def dump(self) -> Rows:
        return Rows.of(self._version, {"value": self._value})

    def load_head(self, head: Any) -> None:
        self._version = head

    def load_row(self, key: Any, row: Any) -> None:
        self._value = row
