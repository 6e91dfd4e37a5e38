"""Failpoints: named places at which fault tests end, fail or delay this process.

The environment variable ``RAFTYARD_FAILPOINTS`` arms them when a node starts:

    RAFTYARD_FAILPOINTS="wal.before_sync=crash@3,send.before=delay:50@1+"

Each item is ``POINT=ACTION``: ``crash`` ends the process at once, ``error`` raises an I/O error
(points of the disk only), and ``delay:MS`` blocks the process. ``@N`` selects the N-th visit (the
first by default), ``@N+`` that one and all later ones.

Without armed points a visit costs one look at an empty table. Points are visited once for a batch
or a snapshot, not for each entry.
"""

from __future__ import annotations

import errno
import os
import re
import sys
import time
from typing import Final

import attrs

from consensus.errors import ConfigError

VARIABLE: Final = "RAFTYARD_FAILPOINTS"
EXIT_CODE: Final = 77  # exit code of the process after `crash`

DELAY_MS_MAX: Final = 60_000

POINTS: Final = (
    "wal.before_write",
    "wal.before_sync",
    "wal.after_sync",
    "wal.before_segment",  # creation of a segment
    "wal.after_segment",
    "wal.before_release",  # removal of segments that a snapshot covers
    "wal.before_replace",  # replacement of the log by a received snapshot
    "wal.after_replace",
    "snapshot.before_write",
    "snapshot.before_sync",
    "snapshot.before_rename",
    "snapshot.after_rename",
    "send.before",  # messages that acknowledge what was synced
    "send.after",
    "apply.before",
    "apply.after",
    "machine.before_commit",  # commit of the state machine's database
    "machine.after_commit",
)

_DISK: Final = ("wal.", "snapshot.")
_ITEM: Final = re.compile(
    r"^(?P<point>[\w.]+)=(?P<action>crash|error|delay)(:(?P<ms>\d+))?(@(?P<nth>\d+)(?P<on>\+)?)?$"
)


@attrs.define(slots=True)
class Failpoint:
    """An armed point, with the number of the visit at which it acts."""

    action: str
    delay_ms: int
    nth: int
    repeats: bool
    visits: int = 0


_armed: dict[str, Failpoint] = {}


def hit(point: str) -> None:
    """Visit a point; raises ``OSError`` (EIO) if it is armed with ``error``."""
    if _armed:
        _visit(point)


def arm(text: str) -> None:
    """Arm the points in ``text``, which has the form of the variable, and disarm all others."""
    items = filter(None, (item.strip() for item in text.split(",")))
    points = dict(map(_parse_item, items))
    _armed.clear()
    _armed.update(points)


def arm_from_environment() -> None:
    """Arm the points in ``RAFTYARD_FAILPOINTS``, unless some are armed already."""
    text = os.environ.get(VARIABLE)
    if text and not _armed:
        arm(text)


def _parse_item(item: str) -> tuple[str, Failpoint]:
    found = _ITEM.match(item)
    if found is None:
        raise ConfigError(
            f"{VARIABLE}: {item!r} is not POINT=ACTION[@N[+]]; actions are crash, error, delay:MS"
        )
    point, action, delay = found["point"], found["action"], found["ms"]
    if point not in POINTS:
        raise ConfigError(f"{VARIABLE}: {item!r}: there are {', '.join(POINTS)}")
    if action == "error" and not point.startswith(_DISK):
        raise ConfigError(f"{VARIABLE}: {item!r}: only points of wal and snapshot can fail")
    if (action == "delay") != (delay is not None) or int(delay or 0) > DELAY_MS_MAX:
        raise ConfigError(
            f"{VARIABLE}: {item!r}: only delay has and needs a duration, delay:MS, at most "
            f"{DELAY_MS_MAX}"
        )
    nth = int(found["nth"] or 1)
    if nth < 1:
        raise ConfigError(f"{VARIABLE}: {item!r}: visits are counted from 1")
    return point, Failpoint(action, int(delay or 0), nth, repeats=found["on"] is not None)


def _visit(point: str) -> None:
    armed = _armed.get(point)
    if armed is None:
        return
    armed.visits += 1
    if armed.visits < armed.nth or (armed.visits > armed.nth and not armed.repeats):
        return
    if armed.visits == armed.nth:
        print(f"failpoint {point}: {armed.action}", file=sys.stderr, flush=True)
    match armed.action:
        case "crash":
            os._exit(EXIT_CODE)
        case "error":
            raise OSError(errno.EIO, f"failpoint {point}")
        case _:
            time.sleep(armed.delay_ms / 1000)
