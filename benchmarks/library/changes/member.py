"""One step of one member, in a process of its own: ``ACTION DIRECTORY ADDRESS ROWS``."""

from __future__ import annotations

import sys
import time
from pathlib import Path
from typing import Final

from benchmarks.library.changes.program import IS_MIGRATED, Orders
from consensus import Replica
from consensus.testing import check_release

TIMEOUT_S: Final = 900.0
FILL_ROWS: Final = 2000


def run(action: str, directory: Path, address: str, rows: int) -> float:
    """Return the CPU seconds of the check, or those up to the end of the member's first command."""
    began_s = time.process_time()
    if action == "check":
        warnings = check_release(Orders(), directory / "backup")
        assert not warnings, warnings
        return time.process_time() - began_s
    replica = Replica(address, directory=directory / "data", timeout_s=TIMEOUT_S)
    orders = replica.replicate(Orders())
    with replica:
        if action == "fill":
            for first in range(0, rows, FILL_ROWS):
                orders.fill(first, min(first + FILL_ROWS, rows))
            replica.backup(directory / "backup")
        if action == "schedule":
            for first in range(0, rows, FILL_ROWS):
                orders.set_timers(first, min(first + FILL_ROWS, rows))
        item_count = orders.fill(0, 0)
        cpu_s = time.process_time() - began_s
        assert item_count == (2 if IS_MIGRATED else 0)
        if action == "begin":
            replica.begin_switch("v2")
    return cpu_s


if __name__ == "__main__":
    print("CPU", run(sys.argv[1], Path(sys.argv[2]), sys.argv[3], int(sys.argv[4])))
