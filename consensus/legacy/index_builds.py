"""Repeats the defect ``BATCHED_INDEX_BUILDS`` in the commands of release 0.8.

Release 0.8 rebuilds the indexes of a table when a command has changed all its rows. That fails if a
batch of rows has one class with a non-ASCII name. The caller was told that the command has failed,
so neither an upgraded member nor a replay may let it succeed.

This covers only the indexes that ``__init__`` declares for an attribute, which all members have.
Any other index exists on a member of 0.8 only if it was created while the table was empty, and no
snapshot was loaded since. The log does not show that, and an error could discard an acknowledged
write, so those commands succeed.
"""

from __future__ import annotations

import re
from typing import Any, Final

from consensus.codec.table import rowtree
from consensus.codec.table.rows import Rows
from consensus.runtime.behaviours import BATCHED_INDEX_BUILDS

_BATCH_ROWS: Final = 256
_ESCAPED_START: Final = re.compile(r'\n\{"\$":"(?:class|record) ([^"]*\\[^"]*)","\$":\{')


def reject_escaped_names(running: Any, table: object, old: Rows, new: Rows) -> None:
    """Raise the ``TypeError`` of release 0.8 for a ``RunningCommand`` that has used all rows."""
    # Members close the rows of a migration at different times.
    if not BATCHED_INDEX_BUILDS.applies_in(running.time.release) or running.is_migration():
        return
    machine = running.machine
    adapter = machine._raftyard_adapter
    if adapter.own.apply_batch:
        return  # a table that a command has assigned may have no index
    tables = (getattr(machine, name, None) for name in adapter.indexes.indexed_attributes or ())
    if any(each is table for each in tables) and (name := _unreadable_class(old, new)):
        raise adapter.table.codec.classes.unknown_class(name)


def _unreadable_class(old: Rows, new: Rows) -> str:
    """Return the escaped name of the class for which release 0.8 rejects a change, or ""."""
    texts = []
    for order, text in rowtree.items(new.tree):
        if text == rowtree.find(old.tree, order):
            return ""
        texts.append(text)
    for first in range(0, len(texts), _BATCH_ROWS):
        batch = texts[first : first + _BATCH_ROWS]
        start = _ESCAPED_START.search(batch[0])
        if start and all(start[0] in text and "__unset__" not in text for text in batch):
            return start[1]
    return ""
