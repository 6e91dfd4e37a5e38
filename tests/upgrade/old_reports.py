"""Lets members in this process exchange their reports with the code of release 0.10.

The lifecycle test runs all members in one process, which cannot import two releases completely.
``python -m tests.upgrade.old_reports`` runs it with mixed members, and takes the same arguments.
"""

import contextlib
import functools
import itertools
from collections.abc import Iterator
from typing import Any
from unittest import mock

from consensus.group.reports.exchange import Exchange
from consensus.group.reports.table import ReportTable
from tests.upgrade.releases import RELEASE_0_10, released


@functools.cache
def previous_classes() -> tuple[Any, Any]:
    """Return the ``ReportTable`` and the ``Exchange`` of release 0.10."""
    folder = released(RELEASE_0_10).tree / "consensus/group/reports"
    names: dict[str, Any] = {"__name__": __name__}
    for module in "table.py", "exchange.py":
        defined = {**names}
        exec(compile((folder / module).read_text(), folder / module, "exec"), names)
        names |= defined  # the exchange has imported them from the current release
    table, message = names["ReportTable"], names["ReportTable"].message
    table.message = lambda self, known=None, digests=None: message(self, known)
    return table, names["Exchange"]


@contextlib.contextmanager
def mixed_reports() -> Iterator[None]:
    """Give two of every five members that start the old code, so that restarts change the mix."""
    old_table, old_exchange = previous_classes()
    tables = itertools.cycle([old_table, ReportTable, ReportTable, old_table, ReportTable])

    def new_exchange(engine: Any, table: Any) -> Any:
        return (old_exchange if type(table) is old_table else Exchange)(engine, table)

    with (
        mock.patch("consensus.group.member.ReportTable", lambda name: next(tables)(name)),
        mock.patch("consensus.group.checks.monitor.Exchange", new_exchange),
    ):
        yield


if __name__ == "__main__":
    from tests.lifecycle.__main__ import main

    with mixed_reports():
        raise SystemExit(main())
