"""Lines for a log's output, and a reader of that output."""

from __future__ import annotations

import os
import select

LINE = "x" * 99 + "\n"
NOTICE = "{} log lines were lost: the output could not be written"


def drained(descriptor: int) -> str:
    """Read all that is in a pipe or socket now."""
    data = b""
    while select.select([descriptor], [], [], 0)[0]:
        data += os.read(descriptor, 1 << 20)
    return data.decode()
