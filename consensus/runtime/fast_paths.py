"""The internal switch for optional optimizations, with which ``tests/fast_paths`` compares them.

A *fast path* must have the results, serialized rows and hashes of the general path, because
members can take different paths for one log entry. The environment variable
``_RAFTYARD_FAST_PATHS`` is read once, so the switch costs no time in a call:

- ``off`` disables all fast paths.
- ``large`` lowers their thresholds, so that small states take the paths of large states.

A number that is part of a format or of a hash must not depend on the switch.
"""

from __future__ import annotations

import os
import sys
from typing import Final

VARIABLE: Final = "_RAFTYARD_FAST_PATHS"
TESTED_VERSIONS: Final = ((3, 15),)
NEVER: Final = sys.maxsize
"""A threshold that no size reaches."""

_MODE: Final = os.environ.get(VARIABLE)


def is_tested_interpreter() -> bool:
    """Return whether the bytecode and reference counts of this interpreter are known."""
    return (
        sys.implementation.name == "cpython"
        and sys.version_info[:2] in TESTED_VERSIONS
        and "free-threading" not in sys.version  # such a build counts references differently
    )


ENABLED: Final = _MODE != "off"
USES_INTERNALS: Final = ENABLED and is_tested_interpreter()
"""Whether the fast paths that rely on bytecode or reference counts are enabled."""


def limit(usual: int, *, off: int | None = None, large: int | None = None) -> int:
    """Return a threshold or step size. A mode without its own value has the usual one."""
    value = {"off": off, "large": large}.get(_MODE or "")
    return usual if value is None else value
