"""Names a release as people know it: by the name and version of its distribution."""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path
from typing import Final

RELEASE_NAMES: Final[dict[str, str]] = {}
"""The name of each label that this process has heard of. Only messages may depend on it, because
several versions of a distribution can have the same label."""


def distribution_of(module: str) -> str:
    """Return a name such as "shop 1.4" for an installed module, and otherwise ""."""
    path = Path(getattr(sys.modules.get(module), "__file__", None) or "")
    with contextlib.suppress(OSError, IndexError, ValueError):
        site = path.parents[module.count(".") + path.name.startswith("__init__.")]
        line = f"\n{path.relative_to(site).as_posix()},"
        # ``importlib.metadata.packages_distributions`` takes seconds for a large environment.
        for record in site.glob("*.dist-info/RECORD"):
            if line in "\n" + record.read_text("utf-8"):
                return " ".join(record.parent.stem.rsplit("-", 1))
    return ""
