"""Measures work without a clock, so that a test does not depend on the machine's load."""

import sys
from collections.abc import Callable


def lines_of(work: Callable[..., object], *arguments: object) -> int:
    """Call ``work``, and return the number of lines of Python that this thread has executed."""
    lines, previous = 0, sys.gettrace()

    def trace(frame, event, _):
        nonlocal lines
        lines += event == "line"
        return trace

    sys.settrace(trace)
    try:
        work(*arguments)
    finally:
        sys.settrace(previous)
    return lines
