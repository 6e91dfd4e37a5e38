"""A small history on disk, for the commands that read one."""

from __future__ import annotations

from pathlib import Path

from chaos.history.format import Outcome, WatchEvent
from chaos.history.recorder import Recorder

FLOOR = {"ok_per_s": 0.0, "writes": 1, "reads": 1}


def write_history(path: Path, seen: str = "0-1", floor: dict[str, float] | None = None) -> Path:
    """Write a history of two puts and a read, which is stale if ``seen`` is "0-0"."""
    header = {"base_revision": 1, "floor": floor or FLOOR}
    with Recorder(path, header) as recorder:
        for number, value in ((2, "0-0"), (3, "0-1")):
            put = recorder.invoke(0, "put", "a", value=value)
            put.revision = number
            recorder.complete(put, Outcome.OK)
        get = recorder.invoke(1, "get", "a")
        get.seen, get.seen_revision, get.revision = (seen, 2, 2) if seen == "0-0" else (seen, 3, 3)
        recorder.complete(get, Outcome.OK)
        for member in ("n1", "n2"):
            recorder.watch(member, [WatchEvent(2, "a", "0-0"), WatchEvent(3, "a", "0-1")])
        recorder.close({})
    return path
