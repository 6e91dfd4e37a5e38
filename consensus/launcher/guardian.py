"""Ends a group of processes and removes their directory when this process ends, even by SIGKILL."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from consensus.runtime.system.processes import Guardian as Guardian


def guarded(directory: Path | None = None) -> closing[Guardian]:
    """Return a context manager with a guardian, which ends with the block."""
    return closing(Guardian(directory))
