"""Omits from the log what a second run of the same code repeats.

The first run logs as usual. If it were silent instead, a warning that the code gives only once
would be lost. Other threads are not affected.
"""

from __future__ import annotations

import contextlib
import logging
from collections import Counter
from collections.abc import Hashable, Iterator
from contextvars import ContextVar
from typing import Final


class TwoRuns:
    """Counts the lines of the first run by their origin, and omits as many in the second."""

    def __init__(self) -> None:
        self.is_second = False
        self.logged: Counter[Hashable] = Counter()


_RUNS: Final[ContextVar[TwoRuns | None]] = ContextVar("two runs", default=None)


@contextlib.contextmanager
def logging_once() -> Iterator[TwoRuns]:
    """Enclose both runs. The block sets ``is_second`` between them."""
    # A logger's filter also precedes Sentry. It stays, because other threads may be using it.
    for logger in logging.root, *list(logging.root.manager.loggerDict.values()):
        if isinstance(logger, logging.Logger):
            logger.addFilter(_is_new)
    runs = TwoRuns()
    token = _RUNS.set(runs)
    try:
        yield runs
    finally:
        _RUNS.reset(token)
        runs.logged.clear()  # a callback may have a copy of this context
        runs.is_second = True


def is_repeated(origin: Hashable) -> bool:
    """Count a line, and return whether the first run has logged it already."""
    if (runs := _RUNS.get()) is None:
        return False
    runs.logged[origin] += -1 if runs.is_second else 1
    return runs.is_second and runs.logged[origin] >= 0


def _is_new(record: logging.LogRecord) -> bool:
    return not is_repeated((record.name, record.levelno, record.pathname, record.lineno))
