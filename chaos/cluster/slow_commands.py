"""Runs a member whose commands sleep during a burst, so that its capacity is fixed and small.

Most machines apply more commands than one Python process can send, so a burst could not overload
them. With a fixed capacity, a burst needs few calls, and has the same effect on every host.

    python -m chaos.cluster.slow_commands DIRECTORY MODULE ARGUMENT...

Each running burst has a file in ``DIRECTORY``, whose name begins with the cost in milliseconds.
"""

from __future__ import annotations

import os
import runpy
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from consensus.node.applier import Applier
from consensus.statemachine import Steps
from consensus.types import Entry


def with_slow_commands(command: Sequence[str], directory: Path) -> tuple[str, ...]:
    """Return the replacement for a command of the form ``python -m MODULE ARGUMENT...``."""
    if tuple(command[1:2]) != ("-m",):
        raise ValueError("a burst needs a member that is started with python -m")
    directory.mkdir(exist_ok=True)
    return (*command[:2], __name__, str(directory.absolute()), *command[2:])


def cost_file(directory: Path, cost_ms: int, owner: object) -> Path:
    """Return the file that makes each command take ``cost_ms`` for as long as it exists."""
    return directory / f"{cost_ms}.{id(owner)}"


def _slow_down(applier: Applier, directory: str) -> None:
    """Add the cost to the machine itself, where the node measures it like any other cost."""
    kind: Any = type(applier.layer.machine)
    apply_steps = kind.apply_steps
    cost_ms = last_slow_index = 0

    def apply_slowly(machine: object, entries: Sequence[Entry]) -> Steps[list[Any]]:
        nonlocal cost_ms, last_slow_index
        for entry in entries:
            if costs_ms := [int(name.partition(".")[0]) for name in os.listdir(directory)]:
                # What is committed now stays slow, or the end of the burst would hide a backlog.
                cost_ms, last_slow_index = max(costs_ms), applier.delivered_index
            if entry.index <= last_slow_index:
                time.sleep(cost_ms / 1000)
                yield None
        results: list[Any] = yield from apply_steps(machine, entries)
        return results

    kind.apply_steps = apply_slowly


def main() -> None:
    directory, module = sys.argv.pop(1), sys.argv.pop(1)
    apply = Applier.apply
    is_slowed = False

    def slow_down_and_apply(applier: Applier, batch: Any) -> None:
        nonlocal is_slowed
        if not is_slowed:  # The applier gets its machine only after its creation.
            is_slowed = True
            _slow_down(applier, directory)
        apply(applier, batch)

    Applier.apply = slow_down_and_apply  # type: ignore[method-assign,assignment]
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
