"""The running call as tables see it. ``running`` has the rest, and imports the codec."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Any, Final

from consensus.runtime.releases import NEWEST_RELEASE, Release


class TableUser:
    """A command, or a query unless ``may_change``."""

    machine: Any
    may_change: bool
    tables: Any = None
    """The ``UsedTables`` of a command. Its ``finish`` must be called at the end."""
    reads: dict[int, set[Any]] | None = None
    """What a query has read, by the ``id`` of each table."""
    reads_clock = False


CURRENT: Final[ContextVar[Any]] = ContextVar("running call", default=None)
WATCHED: Final[ContextVar[list[TableUser] | None]] = ContextVar("watched queries", default=None)
"""Set by a watch, to receive the queries that its task runs."""


def active_release() -> Release:
    """Return the release whose results the running call must give; the newest without a call."""
    running = CURRENT.get()
    return NEWEST_RELEASE if running is None else running.time.release


def is_in_query() -> bool:
    """Return whether a query runs. Its result is not replicated, so it waits for no activation."""
    running = CURRENT.get()
    return running is not None and not running.may_change
