"""Numbers of requests, read from a member's metrics page."""

from __future__ import annotations

import re
import time
from typing import Final

from kvstore.console.arguments import Json

STARTED: Final = re.compile(
    r'^grpc_server_started_total\{[^}]*grpc_method="(\w+)"[^}]*\} (\d+(?:\.\d+)?(?:e\+?\d+)?)$',
    re.MULTILINE,
)
KINDS: Final = {
    "reads": ("Range", "RangeStream"),
    "writes": ("Put", "DeleteRange", "Txn"),
}


def count_requests(page: str) -> Json:
    """Return the "reads" and "writes" since the member's start, and the "time" in seconds."""
    started = dict(STARTED.findall(page))
    counts = {kind: sum(float(started.get(name, 0)) for name in KINDS[kind]) for kind in KINDS}
    return {**counts, "time": time.monotonic()}
