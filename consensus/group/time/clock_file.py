"""What a member remembers of its group's clock across restarts.

The file relates the group's clock to the host's monotonic clock. Until the host boots again, it
therefore tells the exact time. After a boot it tells a time that has certainly passed.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.storage.json_file import JsonFile

FILE: Final = JsonFile("clock.json")

_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")


class SavedClock(NamedTuple):
    """The group's clock in ``term``, at a reading of the monotonic clock during the ``boot``."""

    term: int = 0
    clock_ms: int = 0
    steady_ms: int = 0
    boot: str = ""


def boot_id() -> str:
    """Return a text that changes when the host boots; "" if the system has none."""
    try:
        return _BOOT_ID.read_text().strip()
    except OSError:
        return ""


def parse_clock(stored: dict[str, Any]) -> SavedClock:
    """Return the content of ``FILE``."""
    numbers = int(stored["term"]), int(stored["clock_ms"]), int(stored["steady_ms"])
    return SavedClock(*numbers, str(stored["boot"]))
