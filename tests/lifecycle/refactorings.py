"""Histories that deploy a release which is drawn from the matrix of refactorings.

Each member changes between the two releases at random, among stores and faults. A release either
keeps the meaning of all stored values, or is refused and the former release starts again.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from random import Random

from consensus import ConsensusError
from consensus.testing import ReplicaGroup, disks
from statemachines import subscribe
from tests.refactorings.matrix import CONSUMER, TIMEOUT_S, Trial
from tests.refactorings.programs import MISREAD, REFACTORINGS, Refactoring, load, sources_of

STEPS = 10


def _faults(group: ReplicaGroup, member: str) -> dict[str, Callable[[], object]]:
    def lose_power() -> None:
        group.lose_power(member)
        group.start(member)

    def snapshot() -> None:
        with contextlib.suppress(ConsensusError):
            group.replicas[member].save_snapshot()

    return {
        "stop": lambda: group.restart(member),
        "crash": lambda: group.restart(member, crash=True),
        "snapshot": snapshot,
        **({"lose_power": lose_power} if disks.IS_SUPPORTED else {}),
    }


def _lacks_calls(refactoring: Refactoring) -> bool:
    """Return whether a call may halt a member whose new program the others do not know yet."""
    return "log" not in refactoring.allowed and refactoring.name not in MISREAD


def explore(seed: int, steps: list[str]) -> None:
    """Run the history of a seed, and append its steps to ``steps``; raise if it fails."""
    random = Random(seed)
    refactoring = random.choice(REFACTORINGS)
    place = random.choice(refactoring.places)
    steps.append(f"{refactoring.name} / {place}")
    former_source, later_source = sources_of(place, refactoring)
    former = load(former_source + refactoring.preparation)
    later = load(later_source)
    # To roll back a new machine is to remove it, which a member refuses without ``skip_calls``.
    changes = ["upgrade", "upgrade"]
    if len(later.MACHINES) <= len(former.MACHINES):
        changes.append("roll back")
    options = {"checking": False, "timeout_s": TIMEOUT_S, "power_loss": disks.IS_SUPPORTED}
    with ReplicaGroup(*former.MACHINES, **options) as group:
        trial = Trial(group, place, former)
        if place in ("event", "consumer"):
            list(subscribe(trial.shop("a"), name=CONSUMER, idle_s=0.01))
        trial.store("a")
        for _ in range(STEPS):
            member = random.choice(group.names)
            faults = _faults(group, member)
            step = random.choice(["store", "store", *changes, *faults])
            steps.append(f"{step} {member}")
            if step == "store":
                trial.store(member)
            elif step in faults:
                faults[step]()
            elif not trial.refusal:
                trial.restart(member, later if step == "upgrade" else former)
                if place == "log" and _lacks_calls(refactoring):
                    trial.exchange_programs()
        steps.append("upgrade all")
        if trial.refusal or not all(trial.restart(each, later) for each in group.names):
            steps.append("roll back all")
            assert place not in refactoring.allowed, f"refused: {trial.refusal}"
            for member in group.names:
                trial.restart(member, former)
        trial.verify()
        problems = group.problems()
        assert all(map(group.is_live, group.names)), f"a member has halted: {problems}"
