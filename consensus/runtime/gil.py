"""System calls that cannot block, made without giving up the GIL.

Next to a computing thread, a thread that gives up the GIL gets it back only after the switch
interval, which is 5 ms by default.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final


def _find_write() -> Callable[[Any, bytes, int], int] | None:
    try:
        import ctypes

        write = ctypes.PyDLL(None).write
    except (ImportError, OSError, AttributeError):  # as in a statically linked Python
        return None
    write.argtypes, write.restype = (
        (ctypes.c_int, ctypes.c_char_p, ctypes.c_size_t),
        ctypes.c_ssize_t,
    )
    return write


write_with_gil: Final = _find_write()
"""``write`` of the C library, for descriptors that do not block. It returns -1 for any error."""
