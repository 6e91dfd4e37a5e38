"""The log of queries that Django keeps with ``DEBUG``."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Sequence
from typing import Any

from django.db.backends.sqlite3 import operations


class DatabaseOperations(operations.DatabaseOperations):
    def _quote_params_for_last_executed_query(self, params: Sequence[Any]) -> tuple[str, ...]:
        """Quote in this process, so that ``DEBUG`` does not double the requests to the group."""
        with contextlib.closing(sqlite3.Connection(":memory:")) as local:
            return tuple(local.execute("SELECT quote(?)", [each]).fetchone()[0] for each in params)
