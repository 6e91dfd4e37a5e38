"""Waits for a condition in the report of a group."""

from __future__ import annotations

from tests.waiting import wait_until_sync


def wait_for(read, condition):
    """Return the first report that fulfils a condition."""
    seen = []

    def is_fulfilled():
        seen[:] = [read()]
        return condition(seen[0])

    wait_until_sync(is_fulfilled, 30, "the report shows it")
    return seen[0]
