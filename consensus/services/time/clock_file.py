"""What a member remembers of its group's clock across restarts.

The file relates the group's clock to the host's monotonic clock. Until the host boots again, it
therefore tells the exact time. After a boot it tells a time that has certainly passed.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from consensus.storage.json_file import JsonFile

FILE: Final = JsonFile("clock.json")


class SavedClock(NamedTuple):
    """The group's clock in ``term``, at a reading of the monotonic clock during the ``boot``."""

    term: int = 0
    clock_ms: int = 0
    steady_ms: int = 0
    boot: str = ""


def parse_clock(stored: dict[str, Any]) -> SavedClock:
    """Return the content of ``FILE``."""
    numbers = int(stored["term"]), int(stored["clock_ms"]), int(stored["steady_ms"])
    return SavedClock(*numbers, str(stored["boot"]))
