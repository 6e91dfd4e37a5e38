"""Work at the very end of a program, while its daemon threads still run."""

from __future__ import annotations

import atexit
import contextlib
from collections.abc import Callable
from typing import Final

_functions: Final[list[Callable[[], object]]] = []


def call_after_exit_handlers(function: Callable[[], object]) -> None:
    """Register a function to run after all ``atexit`` handlers, while clients still work."""
    _functions.insert(0, function)


def call_last(function: Callable[[], object]) -> None:
    """Call a function after those of ``call_after_exit_handlers``."""
    _functions.append(function)


class _AfterExitHandlers:
    """``atexit`` drops this argument after its last handler."""

    def __del__(self) -> None:
        with contextlib.ExitStack() as stack:  # an error in one function omits no other
            for function in reversed(_functions):
                stack.callback(function)


atexit.register(id, _AfterExitHandlers())
