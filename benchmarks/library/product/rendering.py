"""Routes that keep a web server busy without using its data."""

import functools
import sys
import time
from typing import Final

from fastapi import APIRouter

PAGE_CPU_S: Final = 0.005

router = APIRouter(prefix="/bench")


@router.get("/page")
async def render_page() -> None:
    """Run Python code in the event loop, as a template engine does."""
    end_s = time.thread_time() + PAGE_CPU_S
    while time.thread_time() < end_s:
        "".join([str(number) for number in range(300)])


@router.post("/switch-interval")
async def set_switch_interval(seconds: float | None = None) -> None:
    """Do what ``Replica(switch_interval_s=...)`` does. None restores the server's own interval."""
    own_s = _own_interval_s()
    sys.setswitchinterval(seconds or own_s)


@functools.cache
def _own_interval_s() -> float:
    """The first call comes after the member's startup, which sets the interval.

    Python truncates an interval to microseconds, so the result has a margin for rounding errors.
    """
    return sys.getswitchinterval() + 1e-7
