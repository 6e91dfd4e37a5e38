"""The same log leads to the same results and states in an earlier release and in the present one.

A member replays its log after an upgrade, and must come to the state that its callers have seen.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.upgrade.apply_program import KVSTORE, SESSIONS, machine_class
from tests.upgrade.cluster import MACHINES as USERS_MACHINES
from tests.upgrade.logged import Parameters, calls, session_commands, store_commands, times
from tests.upgrade.releases import (
    ALL_COMMITS,
    PRESENT,
    ROOT,
    Release,
    released,
)

pytestmark = pytest.mark.slow

MACHINES = (
    *("Counter", "Elections", "Locks", "Map", "Queue", "Register", "Scheduler", "Semaphores"),
    *("ServiceRegistry", SESSIONS, KVSTORE, "warehouse:Warehouse", "notebook:Notebook"),
)
COMMANDS = 400


def commands_of(name: str, known: dict[str, Parameters], rng: Random) -> Iterator[bytes]:
    """Random commands for a machine."""
    if name == KVSTORE:
        return store_commands(rng)
    if name == SESSIONS:
        return session_commands(known["Map"], rng)
    return calls(machine_class(name)(), known[name], rng)


def program(release: Release, *arguments: str) -> list[str]:
    """Return the command line of ``apply_program`` in the tree of a release."""
    words = [sys.executable, "-m", "tests.upgrade.apply_program", *arguments]
    return ["env", "-C", str(release.tree), f"PYTHONPATH={ROOT}:{USERS_MACHINES}", *words]


def start(release: Release, directory: Path) -> subprocess.Popen[bytes]:
    """Have a release apply the logs."""
    words = program(release, str(directory / "logs"), str(directory / release.name))
    with (directory / f"{release.name}.log").open("wb") as log:
        return subprocess.Popen(words, stdout=log, stderr=log)


@pytest.mark.parametrize("commit", ALL_COMMITS)
def test_both_releases_come_to_the_same_state(
    commit: str,
    tmp_path: Path,
    record_property: Any,
    monkeypatch: pytest.MonkeyPatch,
    seed: int = 1,
) -> None:
    monkeypatch.syspath_prepend(USERS_MACHINES)
    old = released(commit)
    with_methods = [name for name in MACHINES if name not in (SESSIONS, KVSTORE)]
    known = json.loads(subprocess.check_output(program(old, "--parameters", *with_methods)))
    logs: list[list[tuple[int, str]]] = []
    for name in MACHINES:
        rng = Random(f"{name}/{seed}")
        commands = islice(commands_of(name, known, rng), COMMANDS)
        logs.append([(ms, each.hex()) for ms, each in zip(times(rng), commands, strict=False)])
    texts = [
        json.dumps({"machine": name, "entries": log})
        for name, log in zip(MACHINES, logs, strict=True)
    ]
    (tmp_path / "logs").write_text("\n".join(texts))
    with start(old, tmp_path) as one, start(PRESENT, tmp_path) as other:
        ended = (one.wait(200), other.wait(200))
    assert ended == (0, 0), f"see the logs in {tmp_path}"
    told = [(tmp_path / release.name).read_text().splitlines() for release in (old, PRESENT)]
    states = 0
    for name, log, before, after in zip(MACHINES, logs, *told, strict=True):
        outcomes = list(zip(log, json.loads(before), json.loads(after), strict=True))
        for (_, command), was, now in outcomes:
            assert was == now, f"{name}: {bytes.fromhex(command)!r}"
        states += len({state for _, (_, state), _ in outcomes})
    assert states > len(MACHINES) * COMMANDS / 10
    record_property("counted", f"{len(MACHINES) * COMMANDS} commands, {states} different states")
