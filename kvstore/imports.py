"""Ways to keep imports from delaying the start of a server."""

from __future__ import annotations

import asyncio
import threading
from importlib import import_module
from typing import Final

PRELOAD_DELAY_S: Final = 0.1
"""Time for the requests that have waited for the start, before imports compete with them."""

_imported: Final[set[str]] = set()
"""Complete modules. ``sys.modules`` also has those that a thread is still importing."""
_importing: Final = threading.Lock()
"""Concurrent imports of modules that import each other can fail."""


async def import_in_thread(*names: str) -> None:
    """Import modules, so that later ``import`` statements do not block the event loop."""
    if not _imported.issuperset(names):
        await asyncio.to_thread(_import, names)


def _import(names: tuple[str, ...]) -> None:
    with _importing:
        for name in names:
            import_module(name)
            _imported.add(name)


async def preload(*names: str) -> None:
    """Import modules shortly after the start of a server.

    On first use it may be too late: the files may belong to a newer release by then, or the process
    may have no free file descriptors.
    """
    await asyncio.sleep(PRELOAD_DELAY_S)
    await import_in_thread(*names)
