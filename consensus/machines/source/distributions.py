"""Names a release as people know it: by the name and version of its distribution."""

from __future__ import annotations

import sys
from typing import Final

from consensus.runtime.system.installed import distribution_with

RELEASE_NAMES: Final[dict[str, str]] = {}
"""The name of each label that this process has heard of. Only messages may depend on it, because
several versions of a distribution can have the same label."""


def distribution_of(module: str) -> str:
    """Return a name such as "shop 1.4" for an installed module, and otherwise ""."""
    return distribution_with(getattr(sys.modules.get(module), "__dict__", {})).title
