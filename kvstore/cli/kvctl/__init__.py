"""``kvctl``: etcdctl's commands for kvstore and etcd.

Each group of commands has a module, which is imported when its command runs, and each output format
has a printer. ``app`` has the list of commands, ``options`` the shared options, and ``v2`` the
commands for ``ETCDCTL_API=2``.
"""

from __future__ import annotations

import gc
from typing import Final

GC_THRESHOLD: Final = 100_000
"""More objects than the imports create: a short command ends before the first collection."""


def main() -> None:
    """Run kvctl and exit the process."""
    gc.set_threshold(GC_THRESHOLD)
    from kvstore.cli.kvctl.app import run

    try:
        run()
    finally:
        gc.freeze()  # the interpreter then exits without collecting all modules and classes
