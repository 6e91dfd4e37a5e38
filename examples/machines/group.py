"""Runs a group of three replicas for the examples.

All members run in one process to keep the examples short; the code for separate hosts is the same.
``--engine native`` (the default) and ``--engine pysyncobj`` replicate over loopback sockets with a
log on disk; ``--engine local`` runs one member in memory.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import signal
import sys
import tempfile
from collections.abc import Callable, Coroutine
from typing import Any

from consensus import ConsensusError, MethodMachine, Refused, Replica
from consensus.launcher.ports import free_addresses

NAMES = ("n1", "n2", "n3")


async def interruptible(example: Coroutine[Any, Any, None]) -> None:
    """Run ``example``, and wake the event loop regularly so that Python runs signal handlers.

    An idle loop does not notice a signal that has arrived just before it began to wait.
    """

    def wake() -> None:
        asyncio.get_running_loop().call_later(0.5, wake)

    wake()
    await example


def run[M: MethodMachine](
    machine: type[M], example: Callable[[M, M, M], Coroutine[Any, Any, None]]
) -> None:
    """Call ``example`` with the proxy of ``machine`` on each of three members."""
    parser = argparse.ArgumentParser(description=example.__doc__)
    parser.add_argument("--engine", choices=("native", "pysyncobj", "local"), default="native")
    engine = parser.parse_args().engine
    logging.basicConfig(level=logging.ERROR)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as running:
        names = NAMES[:1] if engine == "local" else NAMES
        members = dict(zip(names, free_addresses(len(names)), strict=True))
        proxies = []
        for name in names:
            data = None if engine == "local" else f"{directory}/{name}"
            replica = Replica(name, members, data, engine=engine)
            proxies.append(replica.replicate(machine()))
            running.enter_context(replica)
        if engine == "local":
            proxies *= len(NAMES)
        try:
            asyncio.run(interruptible(example(*proxies)))
        except (ConsensusError, Refused) as error:
            sys.exit(f"{parser.prog}: {error}")
