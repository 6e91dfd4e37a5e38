"""Detects that other threads keep a member's thread from running, and sets the switch interval.

A thread gives up the GIL at each system call. Next to a computing thread it gets it back only after
``sys.getswitchinterval()``, 5 ms by default, and a command needs dozens of system calls.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import time
from collections.abc import Iterator
from typing import Final

from consensus.errors import ConfigError
from consensus.runtime.concurrency.threads import unpatched
from consensus.runtime.logs import get_logger

log = get_logger("consensus.runtime.starvation")

RECOMMENDED_S: Final = 0.0002
_RECOMMENDED_TEXT: Final = f"{RECOMMENDED_S:f}".rstrip("0")
PROBE_INTERVAL_S: Final = 0.5
STARVED_PROBES: Final = 6
"""Consecutive probes that must wait for the GIL before the warning."""

own_jobs: Final[set[object]] = set()
"""Work of the framework in other threads, for which the program is not responsible."""

_requested: list[float] = []
"""The program's own switch interval, followed by those of the running members."""


def check_switch_interval(switch_interval_s: float | None) -> None:
    """Raise ``ConfigError`` unless the value is None or a usable switch interval."""
    value = switch_interval_s
    if value is not None and not (isinstance(value, float) and 0.00001 <= value < 1):
        raise ConfigError(
            f"switch_interval_s={value!r}: use seconds from 0.00001 to below 1, "
            f"such as {_RECOMMENDED_TEXT}"
        )


async def watch_starvation(switch_interval_s: float | None = None) -> None:
    """Set the switch interval until cancelled; without one, warn once if this thread is starved."""
    if switch_interval_s is not None:
        with _switch_interval(switch_interval_s):
            await asyncio.Event().wait()
    starved = 0
    while starved < STARVED_PROBES:
        await asyncio.sleep(PROBE_INTERVAL_S)
        starved = starved + 1 if not own_jobs and _waits_for_gil() else 0
    log.warning(
        "computing threads of this program slow down its member: pass "
        f"switch_interval_s={_RECOMMENDED_TEXT} (it applies to the whole process), "
        "or compute in another process"
    )
    await asyncio.Event().wait()


def _waits_for_gil() -> bool:
    """Give up the GIL; return whether other threads computed for most of a switch interval."""
    interval_s, sleep = sys.getswitchinterval(), unpatched("time", "sleep")
    began_s, cpu_s = time.monotonic(), time.process_time()
    sleep(0.0002)
    waited = time.monotonic() - began_s >= interval_s >= 0.001
    return waited and time.process_time() - cpu_s >= interval_s / 5


@contextlib.contextmanager
def _switch_interval(interval_s: float) -> Iterator[None]:
    if len(_requested) <= 1:
        _requested[:1] = [sys.getswitchinterval()]
    _requested.append(interval_s)
    sys.setswitchinterval(min(_requested))
    try:
        yield
    finally:
        _requested.remove(interval_s)
        sys.setswitchinterval(min(_requested))
