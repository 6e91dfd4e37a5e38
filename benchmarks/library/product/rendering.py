"""Routes that keep a web server busy without using its data."""

import sys
import time
from typing import Final

from fastapi import APIRouter

PAGE_CPU_S: Final = 0.005

router = APIRouter(prefix="/bench")
_default_interval_s = sys.getswitchinterval()


@router.get("/page")
async def render_page() -> None:
    """Run Python code in the event loop, as a template engine does."""
    end_s = time.thread_time() + PAGE_CPU_S
    while time.thread_time() < end_s:
        "".join([str(number) for number in range(300)])


@router.post("/switch-interval")
async def set_switch_interval(seconds: float = _default_interval_s) -> None:
    """Do what ``Replica(switch_interval_s=...)`` does, without a restart."""
    sys.setswitchinterval(seconds)
