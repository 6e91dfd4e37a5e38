"""Detects that the process has no free file descriptor."""

from __future__ import annotations

import errno
import os
from typing import Final

_NO_DESCRIPTOR: Final = (errno.EMFILE, errno.ENFILE)


def lacks_descriptors() -> bool:
    """Return whether this process cannot open a file now. It never waits, and never raises."""
    try:
        os.close(os.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        return error.errno in _NO_DESCRIPTOR
    return False
