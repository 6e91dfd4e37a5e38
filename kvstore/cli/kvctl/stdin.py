"""Standard input: a value is any bytes, and commands and passwords are lines in UTF-8."""

from __future__ import annotations

import sys
from collections.abc import Iterator

from consensus.runtime.user_files import read_all, text_lines
from kvstore.cli.kvctl.failures import EXIT_INVALID_INPUT, Failure


def read_value() -> bytes:
    """Return all of standard input, unchanged."""
    try:
        return read_all(sys.stdin.buffer)
    except OSError as error:
        raise _unreadable(error) from None


def input_lines() -> Iterator[str]:
    """Yield the lines of standard input."""
    try:
        yield from text_lines(sys.stdin.buffer)
    except OSError as error:
        raise _unreadable(error) from None


def _unreadable(error: OSError) -> Failure:
    return Failure(f"cannot read standard input: {error.strerror}", EXIT_INVALID_INPUT)
